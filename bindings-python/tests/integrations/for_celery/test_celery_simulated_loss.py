"""`simulate_loss` makes a locked Celery task fail, however the task got its lock."""

from __future__ import annotations

from typing import Any

import pytest
from celery import Celery
from quorlock import Client, Guard, LeaseLostError
from quorlock.integrations.celery import locked_task

# Celery emits its own deprecation warnings.
pytestmark = pytest.mark.filterwarnings("default")


@pytest.mark.parametrize(
    ("options", "has_ticket", "lost"),
    [
        ({"key": "a"}, False, "a"),
        ({"key": "a", "limit": 1}, False, "a"),
        ({}, True, "ticket"),
        ({"key": "a", "limit": 1}, True, "a"),
        ({"key": "a", "limit": 1}, True, "ticket"),
    ],
    ids=["key", "permit", "ticket", "permit-with-ticket", "ticket-with-permit"],
)
def test_task_fails_and_frees_its_locks(
    client: Client, options: dict[str, Any], has_ticket: bool, lost: str
) -> None:
    losses: list[str | None] = []

    def work() -> None:
        client.simulate_loss(lost)
        losses.append(Guard.current().loss)

    app = Celery(broker="memory://", set_as_current=False)
    app.conf.task_always_eager = True
    task = app.task(work, base=locked_task(client, **options), shared=False)
    result = task.lock_and_apply("ticket") if has_ticket else task.apply()

    assert losses == ["majority"]
    assert isinstance(result.result, LeaseLostError)
    for lock in client.mutex("a"), client.semaphore("a", limit=1), client.mutex("ticket"):
        lock.acquire(wait=5).release()
