"""The bulk calls of the four adapters. `test_guides.py` runs them with each queue's worker."""

from __future__ import annotations

import asyncio
import threading
from typing import TYPE_CHECKING, Any
from unittest import mock

import dramatiq
import pytest
from arq.connections import ArqRedis
from celery import Celery
from dramatiq.brokers.stub import StubBroker
from quorlock import (
    AsyncClient,
    Client,
    Guard,
    InvalidArgumentError,
    PublishError,
    PublishResult,
    Ticket,
)
from quorlock.integrations import arq, rq
from quorlock.integrations._rules._jobs import FIELD, FIRST_TTL
from quorlock.integrations.arq import _tickets as arq_tickets
from quorlock.integrations.celery import locked_task
from quorlock.integrations.dramatiq import QuorlockMiddleware, send_locked_many
from quorlock.integrations.rq import _tickets as rq_tickets
from redis import Redis
from rq import Queue
from servers import Servers

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

pytestmark = pytest.mark.filterwarnings("ignore::DeprecationWarning")


@pytest.fixture(scope="module")
def server() -> Iterator[Servers]:
    with Servers(1) as servers:
        yield servers


@pytest.fixture
def broker(server: Servers) -> Iterator[Any]:
    with Redis.from_url(server.urls[0]) as connection:
        connection.flushall()
        yield connection


def pay(account: int, amount: int = 0) -> str:
    return f"{Guard.current().resource} {account} {amount}"


def statuses(results: list[PublishResult[Any]]) -> list[str]:
    return [result.status for result in results]


def failing(call: Callable[..., object], *args: Any, **options: Any) -> list[PublishResult[Any]]:
    """Returns the results of a bulk call that must raise."""
    with pytest.raises(PublishError) as raised:
        call(*args, **options)
    return raised.value.results


def mixed_rows(client: Any) -> list[Any]:
    """Returns two valid rows, a duplicate, and invalid rows."""
    valid = [(client.once("a", 60), (1,)), ("b", [2], {"amount": 3}), ("b", (2,))]
    return [*valid, ("c", 4), ("c", "4"), (client.mutex("c"), (4,)), (None, (4,)), "c"]


MIXED = ["published", "published", "held", *["failed"] * 5]


def celery_task(client: Client, **settings: Any) -> Any:
    app = Celery(broker="memory://", set_as_current=False)
    app.conf.update(settings)
    return app.task(pay, base=locked_task(client, key="account:{account}"), shared=False)


def test_celery_applies_the_options_to_every_task(client: Client) -> None:
    task = celery_task(client)
    with mock.patch.object(task.app, "send_task") as send:
        results = failing(
            task.lock_and_apply_many,
            [*mixed_rows(client), ("no account", ())],
            ticket_ttl=60,
            countdown=100,
            headers={"x": 1},
        )
    assert statuses(results) == [*MIXED, "failed"]
    assert all(isinstance(result.error, InvalidArgumentError) for result in results[3:-1])
    assert [call.args[1:3] for call in send.call_args_list] == [((1,), {}), ((2,), {"amount": 3})]
    for call in send.call_args_list:
        headers = call.kwargs["headers"]
        assert (call.kwargs["countdown"], headers["x"], headers[FIRST_TTL]) == (100, 1, 60)
        assert Ticket.decode(headers[FIELD]).ttl == 160
    with pytest.raises(InvalidArgumentError, match="task_id"):
        task.lock_and_apply_many([], task_id="one")


def test_eager_celery_tasks_run_one_at_a_time_in_the_callers_thread(client: Client) -> None:
    app = Celery(broker="memory://", set_as_current=False)
    app.conf.task_always_eager = True

    def observe() -> tuple[int, bool]:
        has_thread = "quorlock-publish" in [thread.name for thread in threading.enumerate()]
        return len(list(client.locks())), has_thread

    task: Any = app.task(observe, base=locked_task(client), shared=False)
    jobs = [(client.once(f"job:{number}", 60), ()) for number in range(20)]
    assert {result.value.get() for result in task.lock_and_apply_many(jobs)} == {(1, False)}
    assert set(statuses(task.lock_and_apply_many(jobs))) == {"done"}
    assert jobs[0][0].forget()
    assert statuses(task.lock_and_apply_many(jobs)) == ["published", *["done"] * 19]


def test_dramatiq_applies_the_options_and_releases_the_lock_of_a_failed_send(client: Client) -> None:
    broker = StubBroker(middleware=[QuorlockMiddleware(client)])
    actor = dramatiq.actor(broker=broker)(pay)
    jobs: list[Any] = [("a", actor.message(1)), ("a", actor.message(1)), ("b", (2,))]
    with mock.patch.object(broker, "enqueue", side_effect=OSError):
        assert statuses(failing(send_locked_many, client, jobs[:1], broker=broker)) == ["failed"]
    results = failing(send_locked_many, client, jobs, ticket_ttl=60, delay=100_000, broker=broker)
    assert statuses(results) == ["published", "held", "failed"]
    assert "(lock, message)" in str(results[2].error)
    message: Any = results[0].value
    assert Ticket.decode(message.options[FIELD]).ttl == 160


def test_rq_takes_over_the_locks_of_jobs_that_will_never_run(client: Client, broker: Any) -> None:
    queue, function = Queue(connection=broker), rq.locked_job(client)(pay)
    results = failing(
        rq.enqueue_locked_many, queue, client, mixed_rows(client), function, meta={"x": 1}, ttl=50
    )
    assert statuses(results) == MIXED
    first, second = queue.jobs
    assert (second.args, second.kwargs, second.meta["x"]) == ((2,), {"amount": 3}, 1)
    assert Ticket.decode(first.meta[FIELD]).ttl == 50

    jobs = [(f"job:{number}", (number,)) for number in range(4)]
    queued: list[Any] = [each.value for each in rq.enqueue_locked_many(queue, client, jobs, function)]
    queued[1].cancel()
    queued[3].delete()
    with mock.patch.object(rq_tickets, "release_orphan", wraps=rq_tickets.release_orphan) as checked:
        results = rq.enqueue_locked_many(queue, client, iter(jobs), function)
    assert statuses(results) == ["held", "published", "held", "published"]
    assert checked.call_count == 2

    with mock.patch.object(broker, "mget", side_effect=OSError):
        assert (
            statuses(failing(rq.enqueue_locked_many, queue, client, jobs, function)) == ["failed"] * 4
        )
    with pytest.raises(InvalidArgumentError, match="job_id"):
        rq.enqueue_locked_many(queue, client, jobs, function, job_id="one")


@pytest.mark.usefixtures("broker")
def test_arq_takes_over_the_locks_of_jobs_that_will_never_run(
    async_client: AsyncClient, server: Servers
) -> None:
    async def main() -> None:
        pool: Any = ArqRedis.from_url(server.urls[0], max_connections=4)

        async def enqueue(jobs: Any, **options: Any) -> list[Any]:
            return await arq.enqueue_locked_many(pool, async_client, jobs, "pay", **options)

        with pytest.raises(PublishError) as raised:
            await enqueue(mixed_rows(async_client), ticket_ttl=60, _defer_by=100)
        results: list[Any] = raised.value.results
        assert statuses(results) == MIXED
        info = await results[1].value.info()
        assert (info.args, info.kwargs["amount"]) == ((2,), 3)
        assert Ticket.decode(info.kwargs[FIELD]).ttl == 160
        assert statuses(await enqueue([("c", (), {"_job_id": results[1].value.job_id})])) == ["held"]
        assert not await async_client.mutex("c").locked()

        jobs = [(f"job:{number}", (number,)) for number in range(20)]
        queued = await enqueue(jobs)
        await pool.zrem("arq:queue", queued[1].value.job_id)
        with mock.patch.object(
            arq_tickets, "release_orphan", wraps=arq_tickets.release_orphan
        ) as checked:
            assert statuses(await enqueue(jobs)) == ["held", "published", *["held"] * 18]
        assert checked.call_count == 1
        with pytest.raises(InvalidArgumentError, match="_job_id"):
            await enqueue(jobs, _job_id="one")
        await pool.connection_pool.disconnect()

    asyncio.run(main())
