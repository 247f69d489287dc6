"""A Celery publisher and prefork worker for ``limits_rates.py``.

The arguments are the settings as JSON, and ``publish``, ``others`` or ``work``.
"""

from __future__ import annotations

import importlib
import json
import os
import random
import sys
import time
from typing import Any

from celery import Celery, signals
from quorlock import Client
from quorlock.integrations.celery import locked_task
from valkey import Valkey

SETTINGS = json.loads(sys.argv[1])
EVENTS = os.open(SETTINGS["events"], os.O_WRONLY | os.O_APPEND)


def record(kind: str, job: int = -1) -> None:
    """Appends one event to the file that all workers share."""
    os.write(EVENTS, json.dumps([kind, job, "Celery", time.monotonic()]).encode() + b"\n")


def work(number: int) -> None:
    """Sleeps for the job's duration."""
    record("start", number)
    time.sleep(SETTINGS["seconds"])
    record("end", number)


def key_of(number: int) -> str:
    """Returns the key of a job's tenant."""
    return "customer" if number < SETTINGS["backlog"] else "small"


def quorlock_task(app: Celery, client: Client) -> Any:
    """Returns the task with Quorlock's rate."""
    rate = client.rate("api", SETTINGS["limit"], per=SETTINGS["per"])
    locks = {"key": key_of, "limit": SETTINGS["permits"]} if SETTINGS["permits"] else {}
    return app.task(work, name="job", base=locked_task(client, rate=rate, **locks))


def control_task(app: Celery) -> Any:
    """Returns the task with the moving window of ``limits``, which is its only exact strategy."""
    sys.path.append(f"{SETTINGS['peers']}/python")
    limits = importlib.import_module("limits")
    # The library supports the installed valkey-py, but not the installed redis-py.
    url = SETTINGS["nodes"][0].replace("redis", "valkey", 1)
    limiter = limits.strategies.MovingWindowRateLimiter(limits.storage.storage_from_string(url))
    server: Any = Valkey.from_url(url)
    rate = limits.RateLimitItemPerSecond(SETTINGS["limit"], SETTINGS["per"])

    def limited(task: Any, number: int) -> None:
        if not limiter.hit(rate, "api"):
            until_room = max(0, limiter.get_window_stats(rate, "api").reset_time - time.time())
            waiting = SETTINGS["backlog"] - int(server.get("finished") or 0)
            jitter = random.uniform(0, waiting * SETTINGS["jitterPerJob"])
            raise task.retry(countdown=until_room + jitter)
        work(number)
        server.incr("finished")

    return app.task(limited, name="job", bind=True, max_retries=None)


def publish(task: Any, client: Client) -> None:
    """Publishes the backlog, or the small tenant's jobs."""

    def send(number: int) -> None:
        if SETTINGS["permits"] or SETTINGS["others"]:
            lock = client.once(f"job:{key_of(number)}:{number}", retention=3600)
            task.lock_and_apply(lock, args=(number,))
        else:
            task.delay(number)

    if sys.argv[2] == "publish":
        for number in range(SETTINGS["backlog"]):
            send(number)
        return
    for other in range(SETTINGS["others"]):
        time.sleep(2 * SETTINGS["per"])
        record("publish", SETTINGS["backlog"] + other)
        send(SETTINGS["backlog"] + other)


def main() -> None:
    """Publishes jobs, or runs the worker until it is killed."""
    client = Client(SETTINGS["nodes"], node_timeout=1, connect_timeout=5)
    app = Celery(broker=f"redis://127.0.0.1:{SETTINGS['brokerPort']}")
    app.conf.update(task_acks_late=True, task_reject_on_worker_lost=True)
    task = control_task(app) if SETTINGS["isControl"] else quorlock_task(app, client)
    if sys.argv[2] != "work":
        with client:
            publish(task, client)
        return
    signals.worker_ready.connect(lambda **_: record("ready"), weak=False)
    signals.task_prerun.connect(lambda args, **_: record("delivery", args[0]), weak=False)
    signals.task_failure.connect(lambda args, **_: record("failure", args[0]), weak=False)
    options = [f"--concurrency={SETTINGS['slots']}", f"--hostname={os.getpid()}@localhost"]
    alone = ["--without-gossip", "--without-mingle", "--without-heartbeat"]
    app.worker_main(["--quiet", "worker", *options, *alone])


if __name__ == "__main__":
    main()
