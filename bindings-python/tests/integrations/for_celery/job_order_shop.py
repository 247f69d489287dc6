"""The application around the Celery examples that `test_job_order.py` runs.

It publishes all scenarios to one prefork worker, and saves their outcomes as JSON. The recipe has a
control without the recipe, which gets the same faults.
"""

from __future__ import annotations

import contextlib
import importlib
import json
import os
import signal
import sys
from types import ModuleType
from typing import Any
from unittest import mock

import django
import redis
from celery import Celery, signals
from django.conf import settings
from django.db import connection, transaction
from polling import wait_until
from quorlock import Guard
from quorlock.integrations.celery import locked_task

TIMEOUT = 30
STEPS: list[dict[str, Any]] = [
    {"n": n, "fault": fault} for n, fault in enumerate([None, "fail", None, "kill", None])
]

notes: Any = redis.Redis.from_url("redis://127.0.0.1:6379/1", decode_responses=True)


def inject(fault: str | None) -> None:
    if fault == "kill":
        # The next worker need not wait for the whole TTL.
        redis.Redis.from_url("redis://127.0.0.1:6379").pexpire(Guard.current().resource, 1000)
        os.kill(os.getpid(), signal.SIGKILL)
    if fault is not None:
        raise RuntimeError("an injected failure")


def handle(key: str, data: dict[str, Any]) -> None:
    connection.cursor().execute("INSERT INTO effects VALUES (%s, %s)", [key, data["n"]])
    if data["fault"] == "always" or notes.sadd("handled", f"{key}:{data['n']}"):
        inject(data["fault"])


def effects(key: str) -> list[int]:
    rows = connection.cursor().execute("SELECT n FROM effects WHERE key = %s ORDER BY rowid", [key])
    return [n for (n,) in rows.fetchall()]


sys.modules["shop.payments"] = ModuleType("shop.payments")
vars(sys.modules["shop.payments"])["handle"] = handle

options = {
    "transaction_mode": "IMMEDIATE",
    "timeout": TIMEOUT,
    "init_command": "PRAGMA synchronous=OFF",
}
database = {"ENGINE": "django.db.backends.sqlite3", "NAME": "shop.sqlite3", "OPTIONS": options}
settings.configure(DATABASES={"default": database}, INSTALLED_APPS=["inbox", "shop"])
django.setup()
app = Celery(broker="redis://127.0.0.1:6379")
app.conf.update(task_acks_late=True, task_reject_on_worker_lost=True)
app.set_default()
inbox, shop = map(importlib.import_module, ["inbox.tasks", "shop.tasks"])


def step(key: str, data: dict[str, Any]) -> None:
    with transaction.atomic():
        handle(key, data)


retrying = {"autoretry_for": (Exception,), "default_retry_delay": 0.05, "max_retries": 20}
step_with_key = app.task(step, base=locked_task(inbox.client, key="{key}"), **retrying)


def before_task(task: Any, args: list[Any], **_: object) -> None:
    """Stalls the worker that has the first task of a key, until another worker has done an item."""
    if args and args[0] in ("recipe", "control") and task.request.id == notes.get(f"first:{args[0]}"):
        wait_until("the job has an effect", lambda: effects(args[0]), TIMEOUT)


def before_publish(body: Any, headers: dict[str, Any], **_: object) -> None:
    if args := body[0]:
        notes.setnx(f"first:{args[0]}", headers["id"])


def after_task(task: Any, args: list[Any], state: str, **_: object) -> None:
    if args and state != "IGNORED":
        notes.rpush(f"states:{args[0]}", state)


def states(argument: str) -> list[str]:
    return list(notes.lrange(f"states:{argument}", 0, -1))


def start_worker() -> None:
    """Forks a worker, which the test's runner kills with this process group."""
    signals.task_prerun.connect(before_task)
    signals.before_task_publish.connect(before_publish)
    signals.task_postrun.connect(after_task)
    connection.close()
    if os.fork() == 0:
        try:
            quiet = ["--without-mingle", "--without-gossip", "--without-heartbeat"]
            app.worker_main(["worker", "--concurrency=4", "--logfile=worker.log", *quiet])
        finally:
            os._exit(1)


def publish() -> None:
    for data in STEPS:
        inbox.publish("recipe", data)
        step_with_key.delay("control", data)

    inbox.publish("blocked", {"n": 0, "fault": "always"})
    with contextlib.suppress(RuntimeError), transaction.atomic():
        inbox.publish("rolled back", STEPS[0])
        inject("fail")
    with mock.patch.object(inbox.drain, "delay", side_effect=OSError("the broker is down")):
        inbox.publish("blocked", {"n": 1, "fault": None})
        inbox.publish("unpublished", STEPS[0])

    for _ in range(2):
        shop.debit.delay("payment", 7, 30)


def observe() -> dict[str, Any]:
    seen: dict[str, Any] = {}
    for way in ("recipe", "control"):
        wait_until("every step has run", lambda way=way: len(set(effects(way))) == len(STEPS), TIMEOUT)
        seen[f"order of {way}"] = effects(way)

    wait_until(
        "the blocked job fails and both payments finish",
        lambda: "FAILURE" in states("blocked") and len(states("payment")) >= 2,
        TIMEOUT,
    )
    seen["debits"] = [states("payment"), shop.Account.objects.get().balance]

    keys = ["blocked", "unpublished", "rolled back"]
    seen["before the sweep"] = [effects(key) for key in keys]
    inbox.Item.objects.filter(key="blocked").earliest("id").delete()
    inbox.sweep.delay()
    wait_until("the inbox is empty", lambda: not inbox.Item.objects.exists(), TIMEOUT)
    seen["after the sweep"] = [effects(key) for key in keys]
    return seen


def main() -> None:
    with connection.schema_editor() as editor:
        for model in (inbox.Inbox, inbox.Item, shop.Account):
            editor.create_model(model)
        editor.execute("CREATE TABLE effects (key TEXT, n INTEGER)")
    shop.Account.objects.create(pk=7, balance=100)
    start_worker()
    publish()
    with open("outcomes.json", "w") as file:
        json.dump(observe(), file)


if __name__ == "__main__":
    main()
