"""All four queues apply the same rule to what a job returns."""

from __future__ import annotations

import asyncio
import functools
import threading
from concurrent.futures import Future
from typing import TYPE_CHECKING, Any
from unittest import mock

import dramatiq
import fakeredis
import pytest
from celery import Celery
from dramatiq.broker import MessageProxy
from dramatiq.brokers.stub import StubBroker
from quorlock import AsyncClient, Client, Guard, InvalidArgumentError
from quorlock._holding import _scopes
from quorlock.integrations import arq, rq
from quorlock.integrations.celery import locked_task
from quorlock.integrations.dramatiq import QuorlockMiddleware
from rq.job import Job

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

pytestmark = pytest.mark.filterwarnings("default")


def in_celery(nodes: list[str], body: Any, **options: Any) -> Any:
    app = Celery(broker="memory://", set_as_current=False)
    task = app.task(body, base=locked_task(Client(nodes), key="a", **options), shared=False)
    return task.apply(throw=True).result


def in_rq(nodes: list[str], body: Any, **options: Any) -> Any:
    job = Job.create(len, connection=fakeredis.FakeRedis())
    function = rq.locked_job(Client(nodes), key="a", **options)(body)
    with mock.patch("rq.job.import_attribute", return_value=function):
        return job.perform()


def in_arq(nodes: list[str], body: Any, **options: Any) -> Any:
    @arq.locked_job(AsyncClient(nodes), key="a", **options)
    async def job(ctx: Any) -> Any:
        return body()

    return asyncio.run(job({"job_id": "1", "redis": fakeredis.FakeAsyncRedis()}))


def in_dramatiq(nodes: list[str], body: Any, **options: Any) -> Any:
    middleware = QuorlockMiddleware(Client(nodes))
    broker = StubBroker(middleware=[middleware])
    actor = dramatiq.actor(broker=broker, lock_key="a", **options)(body)
    message = MessageProxy(actor.message())
    middleware.before_process_message(broker, message)
    result = actor()
    try:
        middleware.after_process_message(broker, message, result=result)
    except InvalidArgumentError:
        assert message.failed
        raise
    return result


QUEUES = [in_celery, in_rq, in_arq, in_dramatiq]


@pytest.mark.parametrize("how", ["result", "list", "keep_until"])
@pytest.mark.parametrize("run", QUEUES)
def test_a_future_keeps_the_lock(run: Any, how: str, memory: list[str], client: Client) -> None:
    future: Future[None] = Future()

    def body() -> Any:
        if how == "keep_until":
            return _scopes.current().keep_until(future)
        return future if how == "result" else ["id", future]

    run(memory, body)
    assert client.mutex("a").locked()
    future.set_result(None)
    client.mutex("a").acquire(wait=5).release()


@pytest.mark.parametrize("run", QUEUES)
def test_the_inspection_can_be_turned_off(run: Any, memory: list[str], client: Client) -> None:
    def body() -> Future[None]:
        return Future()

    assert not run(memory, body, inspect_result=False).done()
    assert not client.mutex("a").locked()
    with pytest.raises(InvalidArgumentError, match="inspect_result"):
        run(memory, body, inspect_result="no")


async def charge() -> None: ...


def partly_read() -> Iterator[int]:
    numbers = (number for number in range(3))
    next(numbers)
    return numbers


def exhausted() -> Iterator[int]:
    numbers = partly_read()
    list(numbers)
    return numbers


UNFINISHED: dict[str, Callable[[], Any]] = {
    "generator": lambda: [(row for row in range(3))],
    "partly read generator": lambda: [partly_read()],
    "map": lambda: {"rows": map(str, range(3))},
    "async function": lambda: charge,
    "partial": lambda: functools.partial(print),
}


@pytest.mark.parametrize("kind", UNFINISHED)
@pytest.mark.parametrize("run", QUEUES)
def test_a_job_that_returns_its_work_fails(
    run: Any, kind: str, memory: list[str], client: Client
) -> None:
    result = UNFINISHED[kind]()

    def body() -> Any:
        return result

    with pytest.raises(InvalidArgumentError, match="so the job is not done"):
        run(memory, body)
    assert not client.mutex("a").locked()
    assert run(memory, body, inspect_result=False) is result


@pytest.mark.parametrize(
    "create", [threading.current_thread, lambda: [exhausted()], lambda: zip([1], [2], strict=True)]
)
@pytest.mark.parametrize("run", QUEUES)
def test_finished_work_does_not_fail_a_job(
    run: Any, create: Any, memory: list[str], client: Client
) -> None:
    result = create()

    def body() -> Any:
        return result

    assert run(memory, body) is result
    assert not client.mutex("a").locked()


def rows() -> Iterator[bool]:
    yield Guard.current().is_held


@pytest.mark.parametrize("run", [in_celery, in_rq, in_dramatiq])
def test_a_generator_function_fails_as_a_job(run: Any, memory: list[str], client: Client) -> None:
    with pytest.raises(InvalidArgumentError, match="generator function"):
        run(memory, rows)
    assert not client.mutex("a").locked()


def test_a_direct_call_reads_a_generator_under_the_lock(client: Client) -> None:
    app = Celery(broker="memory://", set_as_current=False)
    broker = StubBroker(middleware=[QuorlockMiddleware(client)])
    calls: list[Any] = [
        app.task(rows, base=locked_task(client, key="a"), shared=False),
        rq.locked_job(client, key="a")(rows),
        dramatiq.actor(broker=broker, lock_key="a")(rows),
    ]
    assert [list(call()) for call in calls] == [[True]] * 3


def test_a_retry_does_not_take_the_lock_from_unfinished_work(client: Client) -> None:
    future: Future[None] = Future()
    attempts = []

    def work(self: Any) -> None:
        attempts.append(self.request.retries)
        if not self.request.retries:
            Guard.current().keep_until(future)
            raise self.retry(countdown=0)

    app = Celery(broker="memory://", set_as_current=False)
    task = app.task(work, base=locked_task(client, key="a", when_held="skip"), bind=True, shared=False)
    task.apply()
    assert attempts == [0]
    future.set_result(None)
    client.mutex("a").acquire(wait=5).release()
