"""Celery's delayed tasks block a worker on RabbitMQ, unless it has the documented settings."""

from __future__ import annotations

import contextlib
import re
import subprocess
import sys
import time
import uuid
from datetime import UTC, datetime, timedelta
from typing import TYPE_CHECKING, Any
from unittest import mock

import pytest
from kombu.connection import Connection
from pages import blocks
from polling import wait_until
from process_groups import process_group
from processes import ROOT, TIMEOUT
from quorlock.integrations.celery._rabbitmq import warn_if_blocking
from test_rabbitmq import rabbitmq

if TYPE_CHECKING:
    from collections.abc import Generator
    from pathlib import Path

    from servers import Server

__all__ = ["rabbitmq"]

GUIDE, LIMIT_PAGE = "docs/guides/celery.md", "docs/tasks/limit-per-customer.md"
WARNING = "prefetch slots, and Celery cannot add slots"
#: The time after which a task that has not started counts as blocked, in seconds.
BLOCKED_SECONDS = 1.5
#: The prefetch count of the limit page's worker.
SLOTS = 16
BACKLOG = 2 * SLOTS

# The worker has two prefetch slots, and publishes its own tasks. Each `charge` publishes the next task.
PAYMENTS = """
from celery import signals
from quorlock import Client
from quorlock.integrations.celery import locked_task

app.conf.update(task_default_queue="{name}", task_routes={{"tasks.*": {{"queue": "{name}-payments"}}}})
app.conf.update(task_acks_late=True, worker_prefetch_multiplier={multiplier})
base = locked_task(Client("{node}", node_timeout=5), key="payment:{{payment}}")

@app.task(base={base}, bind=True)
def charge(self, payment):
    if payment < 3:
        self.retry(countdown=600, throw=False)
        charge.delay(payment + 1)
        print(f"delayed {{payment}}")
    elif self.request.retries:
        print("paid")
    else:
        print("started")
        self.retry(countdown=1)

@app.task(name="unrouted", bind=True)
def unrouted(self):
    if not self.request.retries:
        self.retry(countdown=1)
    print(f"retried in {{self.request.delivery_info['routing_key'].split('.')[-1]}}.")

if {is_guide}:
    signals.worker_ready.connect(lambda **_: unrouted.apply_async(queue="{name}-payments"), weak=False)
signals.worker_ready.connect(lambda **_: charge.delay(1), weak=False)
"""


def major_version(rabbitmq: str) -> int:
    connection: Any = Connection(rabbitmq)  # type: ignore[no-untyped-call]
    with connection:
        return int(connection.connection.server_properties["version"].split(".")[0])


@contextlib.contextmanager
def worker(directory: Path, *options: str) -> Generator[Path]:
    """Runs a worker for `tasks.py` in `directory`. Returns the file that receives its output."""
    log = directory / "worker.log"
    command = [sys.executable, "-um", "celery", "-A", "tasks", "worker", "--without-mingle", *options]
    with log.open("w") as output, process_group(command, cwd=directory, stdout=output, stderr=output):
        try:
            yield log
        finally:
            print(log.read_text())


def publish_with(directory: Path, code: str) -> None:
    subprocess.run([sys.executable, "-c", code], cwd=directory, check=True, timeout=TIMEOUT)


def wait_for(log: Path, text: str, count: int = 1) -> None:
    wait_until(f"the worker logs {text!r}", lambda: log.read_text().count(text) >= count, TIMEOUT)


@pytest.mark.parametrize(
    "setup", ["guide", "default settings", "classic route", "unlimited", "unlocked", "redis"]
)
def test_waiting_retries_block_a_worker_only_after_a_warning(
    setup: str, rabbitmq: str, server: Server, tmp_path: Path
) -> None:
    (code,) = (block.code for block in blocks(GUIDE) if "amqp://" in block.code)
    if setup != "guide":
        removed = "create_missing" if setup == "classic route" else ""
        code, count = re.subn(rf" +task_{removed}\w+_type=.*\n", "", code)
        assert count
    name = uuid.uuid4().hex
    code = code.replace("amqp://localhost", server.url if setup == "redis" else rabbitmq)
    code += PAYMENTS.format(
        name=name,
        node=server.url,
        multiplier=0 if setup == "unlimited" else 2,
        base="app.Task" if setup == "unlocked" else "base",
        is_guide=setup == "guide",
    )
    is_fixed = setup in ("default settings", "unlocked") and major_version(rabbitmq) >= 4
    is_blocked = is_fixed or setup == "classic route"
    (tmp_path / "tasks.py").write_text(code)
    with worker(tmp_path, "--concurrency=1", f"--queues={name},{name}-payments") as log:
        if is_blocked:
            wait_for(log, "delayed 2")
            time.sleep(BLOCKED_SECONDS)
            assert "started" not in log.read_text()
        else:
            wait_for(log, "paid")
        if setup == "guide":
            # Without a route, Celery sends a retry to the default queue.
            wait_for(log, f"retried in {name}.")
        assert log.read_text().count(WARNING) == (is_blocked and setup != "unlocked")


@pytest.mark.parametrize("has_settings", [True, False])
def test_a_customers_backlog_blocks_others_only_without_the_pages_settings(
    rabbitmq: str, server: Server, tmp_path: Path, *, has_settings: bool
) -> None:
    tasks, publish = (block.code for block in blocks(LIMIT_PAGE))
    settings = re.findall(r'`(task_\w+_type="\w+")`', (ROOT / LIMIT_PAGE).read_text())
    added = [f'task_default_queue="{uuid.uuid4().hex}"', *(settings if has_settings else [])]
    tasks = tasks.replace("conf.update(", f"conf.update({', '.join(added)}, ")
    tasks = tasks.replace('broker="redis://127.0.0.1:6379"', f'broker="{rabbitmq}"')
    tasks = tasks.replace("redis://127.0.0.1:6379", server.url)
    # No task finishes or becomes due during the test, so the result does not depend on timing.
    tasks = tasks.replace("sleep(3)", "sleep(600)").replace("limit=2", "limit=2, busy_delay=600")
    (tmp_path / "tasks.py").write_text(tasks)
    backlog, other = publish.replace("range(1, 7)", f"range({BACKLOG})").rstrip().rsplit("\n", 1)
    publish_with(tmp_path, backlog)
    with worker(tmp_path, "--concurrency=4", "--loglevel=INFO") as log:
        # The worker has then requeued enough tasks to fill its slots.
        wait_for(log, "] received", BACKLOG)
        publish_with(tmp_path, f"from tasks import export\n{other}")
        is_blocked = not has_settings and major_version(rabbitmq) >= 4
        if is_blocked:
            # The two running tasks have the other slots.
            wait_for(log, "] received", BACKLOG + SLOTS - 2)
            time.sleep(BLOCKED_SECONDS)
            assert "started globex" not in log.read_text()
        else:
            wait_for(log, "started globex")
        assert log.read_text().count("started acme") == 2
        assert log.read_text().count(WARNING) == is_blocked


@pytest.mark.parametrize(
    ("seconds", "routing_key", "warns"),
    [(60, "payments", True), (0.5, "payments", False), (60, "0." * 27 + "1.payments", False)],
    ids=["waiting", "almost due", "delayed by RabbitMQ"],
)
def test_a_slow_clock_causes_no_warning(
    caplog: pytest.LogCaptureFixture, seconds: float, routing_key: str, *, warns: bool
) -> None:
    consumer = mock.Mock(qos_global=False, initial_prefetch_count=4)
    consumer.connection.transport.driver_type = "amqp"
    consumer.connection.connection.server_properties = {"product": "RabbitMQ"}
    eta = datetime.now(UTC) + timedelta(seconds=seconds)
    warn_if_blocking(consumer, mock.Mock(eta=eta, delivery_info={"routing_key": routing_key}))
    assert (WARNING in caplog.text) == warns
