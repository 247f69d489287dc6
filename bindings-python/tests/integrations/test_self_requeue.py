"""A job that sends itself to its queue again and then returns is not recorded as done."""

from __future__ import annotations

import contextlib
from datetime import datetime, timezone
from typing import TYPE_CHECKING, Any

import pytest
from celery import Celery, current_task
from dramatiq import Message
from queue_drivers import DRIVERS, LOCK, RETENTION, Driver
from quorlock.integrations.celery import locked_task
from rq import Queue, get_current_job

if TYPE_CHECKING:
    from collections.abc import Callable

    from quorlock import Client
    from servers import Servers

# The queue libraries emit their own deprecation warnings.
pytestmark = pytest.mark.filterwarnings("ignore::DeprecationWarning")


def retry_in_celery(_: Driver) -> None:
    current_task.retry(countdown=0, throw=False)


def resend_in_celery(_: Driver) -> None:
    current_task.signature_from_request().apply_async()


def schedule_in_rq(driver: Driver) -> None:
    job: Any = get_current_job()
    Queue(connection=driver.redis).schedule_job(job, datetime.now(timezone.utc))


def enqueue_in_rq(driver: Driver) -> None:
    job: Any = get_current_job()
    Queue(connection=driver.redis).enqueue_job(job)


def enqueue_in_dramatiq(driver: Any) -> None:
    driver.broker.enqueue(Message.decode(driver.redis.get("last")), delay=1000)


@pytest.mark.parametrize("kind", ["mutex", "once", "none"])
@pytest.mark.parametrize(
    "requeue", [retry_in_celery, resend_in_celery, schedule_in_rq, enqueue_in_rq, enqueue_in_dramatiq]
)
def test_job_that_requeues_itself_runs_again(
    requeue: Callable[[Driver], None], kind: str, broker_and_node: Servers, memory: list[str]
) -> None:
    options = {"key": LOCK, "key_is_once": True} if kind == "none" else {}
    driver = DRIVERS[requeue.__name__.split("_")[-1]](broker_and_node.urls[0], memory, options)
    runs: list[str] = []

    async def postpone(_: object) -> None:
        requeue(driver)
        runs.append("postponed")

    async def pay(_: object) -> None:
        runs.append("paid")

    with contextlib.closing(driver):
        assert driver.publish(kind)
        driver.deliver(postpone)
        driver.deliver(pay)
        driver.deliver(pay, again=True)
    assert runs == ["postponed", "paid"]


def test_celery_retry_with_another_key_does_not_record_the_first_key(client: Client) -> None:
    def pay(task: Any, account: str) -> Any:
        return task.retry(("spare",), countdown=0, throw=False) if account == "main" else "paid"

    app = Celery(broker="memory://", set_as_current=False)
    base = locked_task(client, key=lambda account: client.once(account, RETENTION))
    task = app.task(pay, base=base, bind=True, shared=False, lazy=False)
    assert task.apply(("main",)).get() == "paid"
    assert [client.once(name, RETENTION).is_done() for name in ("main", "spare")] == [False, True]
