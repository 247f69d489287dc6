"""Celery workers lose, repeat and fail no task while their only lock server restarts."""

from __future__ import annotations

import time

import pytest
from celery import Celery, Task
from celery.contrib.testing.worker import start_worker
from polling import wait_until
from quorlock import Client
from quorlock.integrations.celery import locked_task
from servers import Servers

pytestmark = [pytest.mark.filterwarnings("default"), pytest.mark.long("slow")]

INVOICES = list(range(40))


@pytest.mark.parametrize("is_clean", [True, False], ids=["clean restart", "kill"])
def test_each_task_runs_once(is_clean: bool) -> None:
    runs: list[int] = []
    endings: list[str] = []

    def charge(invoice: int) -> None:
        runs.append(invoice)
        time.sleep(0.4)

    def after_return(_: Task, status: str, *__: object) -> None:
        endings.append(status)

    with Servers(2) as servers, Client(servers.urls[1]) as client:
        broker, node = servers.servers
        app = Celery(broker=broker.url, set_as_current=False)
        app.conf.update(task_acks_late=True, task_ignore_result=True)
        task = app.task(charge, base=locked_task(client), after_return=after_return, shared=False)
        for invoice in INVOICES:
            assert task.lock_and_apply(client.once(f"pay:{invoice}", 600), args=(invoice,))
        with start_worker(app, pool="threads", concurrency=4, perform_ping_check=False):
            wait_until("tasks are running", lambda: len(runs) >= 10, 30)
            if is_clean:
                node.command("SHUTDOWN", "SAVE")
            node.kill()
            time.sleep(1)
            node.start()
            wait_until("all tasks have ended", lambda: len(endings) >= len(INVOICES), 120)
    assert endings == ["SUCCESS"] * len(INVOICES)
    assert sorted(runs) == INVOICES
