"""Runs the applications in the framework guides, with real workers and requests."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

import pytest
from pages import Runner, blocks, start_runner

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

CELERY_WORKER = """
import queue
from celery import signals
from celery.contrib.testing.worker import start_worker

app.conf.broker_transport_options = {"polling_interval": 0.01}
outcomes = queue.Queue()
signals.task_postrun.connect(lambda state, retval, **_: outcomes.put((state, retval)), weak=False)

def next_result():
    while (outcome := outcomes.get(timeout=30))[0] == "IGNORED":
        pass
    return outcome[1]

with start_worker(app, perform_ping_check=False):
"""

SCHEDULED_AT_SHUTDOWN = """
import threading
from apscheduler.schedulers.background import BackgroundScheduler
from fastapi.testclient import TestClient
from quorlock import Client, Guard

url = "redis://127.0.0.1:6379"
client, scheduler, has_started = Client(url), BackgroundScheduler(), threading.Event()

@scheduler.scheduled_job("date", misfire_grace_time=None)
@client.scheduled("at-shutdown", window=60)
def report():
    has_started.set()
    Guard.current().lost.wait(1)

with TestClient(app):
    assert has_started.wait(30)
outcome = Client(url).schedule("at-shutdown").last_run().outcome
assert outcome == "succeeded", outcome
"""

CELERY_FLASK_APP = """
from celery import Celery, Task
from flask import Flask, current_app
from quorlock import Client, Guard
from quorlock.integrations.celery import locked_task

client = Client("redis://127.0.0.1:6379")
flask_app = Flask("shop")


class FlaskTask(Task):
    def __call__(self, *args, **kwargs):
        with flask_app.app_context():
            return self.run(*args, **kwargs)


app = Celery("shop", task_cls=FlaskTask, broker="redis://127.0.0.1:6379")


@app.task(base=locked_task(client, key="report:{day}"))
def report(day: str) -> str:
    return f"{current_app.name} holds {Guard.current().resource}"


@flask_app.post("/reports/<day>")
def start_report(day: str) -> dict[str, str]:
    return {"id": report.delay(day).id}
"""

RQ_BULK_SCHEDULER = """
from jobs import charge, client
from quorlock.integrations.rq import enqueue_locked_many
from redis import Redis
from rq import Queue, Retry

queue = Queue(connection=Redis.from_url("redis://127.0.0.1:6379"))
WEEK = 7 * 24 * 60 * 60
jobs = [(client.once(f"bill-invoice:{invoice}", retention=WEEK), (invoice,)) for invoice in [42, 43]]
for result in enqueue_locked_many(queue, client, jobs, charge, retry=Retry(max=3)):
    print(result.name, result.status)
"""

CELERY_FLASK = """
    with client.mutex("report:monday"):
        assert flask_app.test_client().post("/reports/monday").json["id"]
        assert outcomes.get(timeout=30)[0] == "IGNORED"
    assert next_result() == "shop holds report:monday"
"""

CELERY_DJANGO = """
    with transaction.atomic():
        pay(1)
        transaction.set_rollback(True)
    with client.mutex("ship-order:2"):
        pay(2)
        assert outcomes.get(timeout=30)[0] == "IGNORED"
    assert next_result() == "ship-order:2"
    pay_without_duplicates(3)
    assert next_result() == "ship-order:3"
"""

CELERY_DJANGO_SETTINGS = """
SECRET_KEY = "test"
DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "shop.sqlite3"}}
CELERY_BROKER_URL = "redis://127.0.0.1:6379"
"""


CELERY_PAYMENTS = f"""
from tasks import app
{CELERY_WORKER}
    assert [outcomes.get(timeout=30)[0] for _ in range(2)] == ["SUCCESS", "SUCCESS"]
"""

RQ_PAYMENTS = """
from redis import Redis
from rq import SimpleWorker

worker = SimpleWorker(["default"], connection=Redis.from_url("redis://127.0.0.1:6379"))
# With redis-py 8.2, RQ's thread for remote commands can take a minute to stop.
worker.subscribe = lambda: None
worker.work(burst=True)
"""

ARQ_PAYMENTS = """
import asyncio
import jobs
from arq.worker import run_worker

asyncio.set_event_loop(asyncio.new_event_loop())
run_worker(jobs.WorkerSettings, burst=True, poll_delay=0.01)
"""

DRAMATIQ_PAYMENTS = """
import dramatiq
import jobs

worker = dramatiq.Worker(jobs.broker, worker_threads=1, worker_timeout=50)
worker.start()
jobs.broker.join("default", interval=10, timeout=30_000)
worker.stop()
"""

# Runs the scheduler twice before the worker, and once after it.
SCHEDULED = """
import runpy

for _ in range(2):
    runpy.run_path("scheduler.py")
{worker}
runpy.run_path("scheduler.py")
"""

DJANGO_MODELS = """
from django.db import models

class Account(models.Model):
    balance = models.IntegerField()

class Payment(models.Model):
    pass
"""

DJANGO_REQUESTS = """
import subprocess, sys
import django
from django.conf import settings
from django.db import connection, transaction
from django.db.models.signals import post_save
from django.test import Client
from django.urls import path

database = {"ENGINE": "django.db.backends.sqlite3", "NAME": "shop.sqlite3", "ATOMIC_REQUESTS": True}
settings.configure(
    DATABASES={"default": database}, INSTALLED_APPS=["shop"], ROOT_URLCONF=__name__, ALLOWED_HOSTS=["*"]
)
django.setup()
from shop import models, views, webhooks

urlpatterns = [path("<int:account_id>", views.debit), path("hook", webhooks.webhook)]
with connection.schema_editor() as editor:
    editor.create_model(models.Account)
schema = [sys.executable, "-m", "quorlock", "schema", "--dialect", "sqlite"]
connection.connection.executescript(subprocess.check_output(schema, text=True))
models.Account.objects.create(pk=7, balance=100)

mutex = views.client.mutex("account:7")
with mutex:
    assert Client().post("/7", {"amount": 30}).status_code == 409
with views.client.once("event:1", retention=60).begin():
    assert Client().post("/hook", {"id": 1}, content_type="application/json").status_code == 409

locked_at_commit = []
def check_at_commit(**_):
    transaction.on_commit(lambda: locked_at_commit.append(mutex.locked()))
post_save.connect(check_at_commit)

for _ in range(2):
    response = Client().post("/7", {"amount": 30}, headers={"Idempotency-Key": "first"})
    assert response.json() == {"balance": 70}
assert locked_at_commit == [True]

# The fence rejects the request if a newer holder has committed.
connection.cursor().execute(f"UPDATE quorlock_fences SET token = {2**62}")
assert Client().post("/7", {"amount": 30}).status_code == 503
connection.cursor().execute("DELETE FROM quorlock_fences")

# A lock that is lost before the commit rolls the debit back.
def lose_lock(**_):
    views.client.simulate_loss("account:7")
views.client = type(views.client)(["memory://"])
post_save.connect(lose_lock)
assert Client().post("/7", {"amount": 30}).status_code == 503
assert models.Account.objects.get().balance == 70
"""

FASTAPI_REQUESTS = """
import asyncio
import httpx
from fastapi import BackgroundTasks, Depends
from fastapi.responses import StreamingResponse
from main import app, client, lifespan
from quorlock import QuorumUnavailableError

locked_in = {}
async def record(step):
    locked_in[step] = await client.mutex("steps").locked()

async def dependency():
    await record("setup")
    yield
    await record("teardown")

@app.post("/steps", dependencies=[Depends(dependency)])
@client.locked("steps")
async def steps(tasks: BackgroundTasks):
    await record("route")
    tasks.add_task(record, "background")

@app.post("/stream")
@client.locked("stream")
async def stream():
    async def body():
        yield str(await client.mutex("stream").locked())
    return StreamingResponse(body())

@app.post("/outage")
async def outage():
    raise QuorumUnavailableError

async def main():
    http = httpx.AsyncClient(transport=httpx.ASGITransport(app), base_url="http://app")
    async with lifespan(app), http:
        assert (await http.post("/invoices/42/render")).json() == {"locked": "lock:invoice:42"}
        async with client.mutex("lock:invoice:42"):
            assert (await http.post("/invoices/42/render")).status_code == 409
        assert (await http.post("/outage")).status_code == 503
        assert (await http.post("/stream")).text == "True"
        await http.post("/steps")
        assert locked_in == {"setup": False, "route": True, "teardown": False, "background": False}

asyncio.run(main())
"""

FASTAPI_TESTS = """
import pytest
from fastapi.testclient import TestClient
from main import app

@pytest.mark.parametrize("invoice", [1, 2])
def test_render(invoice):
    with TestClient(app) as http:
        assert http.post(f"/invoices/{invoice}/render").status_code == 200
"""

PYTEST = """
import os, pytest

os.environ["PYTEST_DISABLE_PLUGIN_AUTOLOAD"] = "1"
pytest.main(["-q", "--tb=line", "test_app.py"])
"""


@pytest.fixture(scope="module")
def runner() -> Iterator[Runner]:
    with start_runner() as runner:
        yield runner


def examples(page: str, containing: str = "") -> list[str]:
    """Returns the blocks of a guide that have the text `containing` and that `test_docs.py` skips."""
    found = blocks(f"docs/guides/{page}")
    return [block.code for block in found if block.test and containing in block.code]


def write_modules(guide: str, runner: Runner, directory: Path, containing: str = "") -> None:
    """Writes each example to the file that is named in its first line, if it names a file."""
    for code in examples(guide, containing):
        if code.startswith("# "):
            runner.write(code, directory / code.splitlines()[0].removeprefix("# "))


def test_celery_releases_the_lock_of_a_cancelled_task(runner: Runner, tmp_path: Path) -> None:
    write_modules("celery.md", runner, tmp_path)
    (cancel,) = examples("celery.md", "# cancel.py")
    assert "released: True" in runner.run(cancel, tmp_path)


def test_celery_with_flask_has_the_context_and_the_lock(runner: Runner, tmp_path: Path) -> None:
    runner.run(CELERY_FLASK_APP + CELERY_WORKER + CELERY_FLASK, tmp_path)


def test_celery_with_django_sends_locked_tasks_on_commit(runner: Runner, tmp_path: Path) -> None:
    (django,) = examples("celery.md", "DJANGO_SETTINGS_MODULE")
    runner.write(CELERY_DJANGO_SETTINGS, tmp_path / "shop" / "settings.py")
    runner.run(django + CELERY_WORKER + CELERY_DJANGO, tmp_path)


PAYMENTS = {
    "celery": CELERY_PAYMENTS,
    "rq": RQ_PAYMENTS,
    "arq": ARQ_PAYMENTS,
    "dramatiq": DRAMATIQ_PAYMENTS,
}
# The examples of one page have separate invoices, so that a reader can try several queues.
INVOICES = {"celery": ["42", "43"], "rq": ["42", "43"], "arq": ["52", "53"], "dramatiq": ["62", "63"]}


def write_payment_modules(queue: str, runner: Runner, directory: Path) -> None:
    if queue == "celery":
        write_modules("celery.md", runner, directory)
    else:
        write_modules("rq-arq-dramatiq.md", runner, directory, f"quorlock.integrations.{queue}")
    if queue == "arq":
        # A pause can exceed arq's default connect timeout of 1 s.
        with (directory / "jobs.py").open("a") as module:
            module.write("\nWorkerSettings.redis_settings.conn_timeout = 30\n")


@pytest.mark.parametrize("queue", PAYMENTS)
def test_each_invoice_is_charged_once(queue: str, runner: Runner, tmp_path: Path) -> None:
    write_payment_modules(queue, runner, tmp_path)
    output = runner.run(SCHEDULED.format(worker=PAYMENTS[queue]), tmp_path)
    assert sorted(re.findall(r"charging invoice (\d+)", output)) == INVOICES[queue], output
    assert output.count("is already queued, running or paid") == 4, output


@pytest.mark.parametrize("queue", ["celery", "rq"])
def test_each_invoice_is_charged_once_in_bulk(queue: str, runner: Runner, tmp_path: Path) -> None:
    write_payment_modules(queue, runner, tmp_path)
    if queue == "rq":
        runner.write(RQ_BULK_SCHEDULER, tmp_path / "bulk_scheduler.py")
    program = SCHEDULED.replace("scheduler.py", "bulk_scheduler.py").format(worker=PAYMENTS[queue])
    output = runner.run(program, tmp_path)
    assert sorted(re.findall(r"charging invoice (\d+)", output)) == INVOICES[queue], output
    assert re.findall(r"^\w+-invoice:\d2 (\w+)$", output, re.MULTILINE) == [
        "published",
        "held",
        "done",
    ], output


@pytest.fixture(params=["wait=0", "wait=0.1"])
def web_app(request: pytest.FixtureRequest, runner: Runner, tmp_path: Path) -> Path:
    """Writes the request handlers with each kind of wait, and returns their directory."""
    write_modules("web-frameworks.md", runner, tmp_path)
    write_modules("webhooks.md", runner, tmp_path)
    for module in tmp_path.rglob("*.py"):
        module.write_text(re.sub(r"wait=\d+", request.param, module.read_text()))
    return tmp_path


def test_django_view_commits_under_the_lock(runner: Runner, web_app: Path) -> None:
    runner.write(DJANGO_MODELS, web_app / "shop" / "models.py")
    runner.run(DJANGO_REQUESTS, web_app)


def test_fastapi_route_is_locked(runner: Runner, web_app: Path) -> None:
    runner.run(FASTAPI_REQUESTS, web_app)


def test_fastapi_shutdown_lets_a_scheduled_job_succeed(runner: Runner, tmp_path: Path) -> None:
    found = (block.code for block in blocks("docs/guides/python-schedulers.md"))
    runner.run(next(code for code in found if "lifespan" in code) + SCHEDULED_AT_SHUTDOWN, tmp_path)


def test_fixture_lets_a_second_fastapi_test_pass(runner: Runner, tmp_path: Path) -> None:
    write_modules("web-frameworks.md", runner, tmp_path)
    runner.write(FASTAPI_TESTS, tmp_path / "test_app.py")
    # Without the fixture, the lifespan handler closes the client.
    assert "ClientClosedError" in runner.run(PYTEST, tmp_path)
    write_modules("testing.md", runner, tmp_path)
    assert "2 passed" in runner.run(PYTEST, tmp_path)
