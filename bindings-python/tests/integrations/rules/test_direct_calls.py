"""When a direct call of a job shares its caller's lock, and `lock_direct_calls=False`."""

from __future__ import annotations

import asyncio
import contextlib
import os
import threading
from concurrent.futures import ThreadPoolExecutor
from contextvars import copy_context
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any

import dramatiq
import fakeredis
import pytest
from celery import Celery
from dramatiq.broker import MessageProxy
from dramatiq.brokers.stub import StubBroker
from holders import held_elsewhere
from quorlock import (
    AsyncClient,
    Client,
    Guard,
    InvalidArgumentError,
    LeaseLostError,
    LockContendedError,
)
from quorlock._arguments import _mistakes
from quorlock.integrations import arq, rq
from quorlock.integrations.celery import locked_task
from quorlock.integrations.dramatiq import QuorlockMiddleware
from rq import Queue
from scripts import run
from servers import Servers

if TYPE_CHECKING:
    from collections.abc import Generator

pytestmark = pytest.mark.filterwarnings("default")

QUEUES = ["celery", "rq", "dramatiq"]


def body(*_: object) -> str:
    try:
        Guard.current().check()
    except LookupError:
        return "unlocked"
    return "locked"


def job_of(queue: str, client: Client, **options: Any) -> Any:
    """Returns a job with the key "a", which returns `None` if it cannot get the lock."""
    options["when_held"] = "skip"
    if queue == "celery":
        app = Celery(broker="memory://", set_as_current=False)
        return app.task(body, base=locked_task(client, key="a", **options), shared=False)
    if queue == "rq":
        return rq.locked_job(client, key="a", **options)(body)
    broker = StubBroker(middleware=[QuorlockMiddleware(client, **options)])
    return dramatiq.actor(broker=broker, lock_key="a")(body)


@pytest.fixture(params=QUEUES)
def job(request: pytest.FixtureRequest, client: Client) -> Any:
    return job_of(request.param, client)


def test_call_shares_the_lock_however_it_was_acquired(job: Any, client: Client) -> None:
    @contextlib.contextmanager
    def helper() -> Generator[None]:
        with client.mutex("a"):
            yield

    with helper():
        assert job() == "locked"
    with contextlib.ExitStack() as stack:
        for name in ["a", *map(str, range(100))]:
            stack.enter_context(client.mutex(name))
        assert job() == "locked"
    guard = client.mutex("a").acquire()
    assert [job(), job()] == ["locked", "locked"]
    assert guard.release().result == "released"
    with held_elsewhere(client, "a"):
        assert job() is None


def test_only_sharing_a_bare_guard_warns_once(
    job: Any, client: Client, caplog: pytest.LogCaptureFixture
) -> None:
    def rows() -> Generator[str]:
        yield job()

    _mistakes._logged.clear()
    mutex = client.mutex("a")
    for block in (lambda: mutex, mutex.using, mutex.acquire):
        with block():
            assert job() == "locked"
    for decorator in (mutex.using(), client.locked("a")):
        assert decorator(lambda: job())() == "locked"
        assert list(decorator(lambda: rows())()) == ["locked"]
    assert list(mutex.using()(rows)()) == ["locked"]
    with ThreadPoolExecutor(1) as pool, contextlib.ExitStack() as stack:
        guard = mutex.acquire()
        assert pool.submit(job).result() is None
        pool.submit(stack.enter_context, guard).result()
        assert (job(), pool.submit(job).result()) == (None, "locked")
    assert "shares the lock" not in caplog.text

    guard = mutex.acquire()
    assert [job(), job()] == ["locked", "locked"]
    guard.release()
    assert caplog.text.count("Enter `with guard:`") == 1


def test_only_sharing_a_bare_async_guard_warns(
    async_client: AsyncClient, caplog: pytest.LogCaptureFixture
) -> None:
    @arq.locked_job(async_client, key="a")
    async def job(ctx: Any) -> None:
        pass

    async def main() -> None:
        async with async_client.mutex("a"):
            await job({})
        await async_client.locked("a")(lambda: asyncio.gather(job({})))()
        assert "shares the lock" not in caplog.text
        guard = await async_client.mutex("a").acquire()
        await job({})
        await guard.release()

    _mistakes._logged.clear()
    asyncio.run(main())
    assert caplog.text.count("Enter `async with guard:`") == 1


def test_ticket_is_shared_only_after_adoption(job: Any, client: Client) -> None:
    with client.mutex("a") as guard:
        ticket = guard.detach()
        assert job() is None
    adopted = client.adopt(ticket)
    assert job() == "locked"
    assert adopted.release().result == "released"


def test_lost_guard_fails_the_call_only_inside_its_block(job: Any, client: Client) -> None:
    with pytest.raises(LeaseLostError, match="while the block ran"), client.mutex("a"):
        client.simulate_loss("a")
        with pytest.raises(LeaseLostError):
            job()
    guard = client.mutex("a").acquire()
    client.simulate_loss("a")
    guard.release()
    assert job() == "locked"


def test_synchronous_job_runs_in_a_coroutine(job: Any, client: Client) -> None:
    async def view() -> Any:
        result = job()
        with pytest.raises(InvalidArgumentError, match="event loop"):
            client.mutex("b").acquire()
        return result

    assert asyncio.run(view()) == "locked"
    assert not client.mutex("a").locked()
    with client.mutex("a"):
        assert asyncio.run(view()) == "locked"
    with held_elsewhere(client, "a"):
        assert asyncio.run(view()) is None


def test_requests_on_one_pool_thread_do_not_share(job: Any, client: Client) -> None:
    async def main() -> None:
        asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(1))
        guard = await asyncio.to_thread(client.mutex("a").acquire)
        assert await asyncio.to_thread(job) is None
        await asyncio.to_thread(guard.release)

    asyncio.run(main())


def test_thread_with_a_reused_id_does_not_share(
    job: Any, client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    context = copy_context()
    with ThreadPoolExecutor(1) as pool:
        guard = pool.submit(context.run, client.mutex("a").acquire).result()
        ident = pool.submit(threading.get_ident).result()
    with monkeypatch.context() as patch:
        patch.setattr("quorlock._holding._holders.threading", SimpleNamespace(get_ident=lambda: ident))
        assert context.run(job) is None
    guard.release()


def test_entering_a_guard_moves_it_to_that_thread(job: Any, client: Client) -> None:
    guard = client.mutex("a").acquire()
    with ThreadPoolExecutor(1) as pool, contextlib.ExitStack() as stack:
        pool.submit(stack.enter_context, guard).result()
        assert (job(), pool.submit(job).result()) == (None, "locked")


def test_forked_child_does_not_share() -> None:
    with Servers(1) as servers, Client(servers.urls) as client, client.mutex("a"):
        job = job_of("rq", client)
        if (child := os.fork()) == 0:
            try:
                os._exit(0 if job() is None else 1)
            finally:
                os._exit(2)
        assert os.waitpid(child, 0)[1] == 0


def test_other_greenlet_does_not_share() -> None:
    code, out, err = run("""
        import gevent.monkey
        gevent.monkey.patch_all()
        from contextvars import copy_context
        from quorlock import Client
        from quorlock.integrations.rq import locked_job

        client = Client(["memory://"])
        job = locked_job(client, key="a", when_held="skip")(lambda: "ran")
        guard = client.mutex("a").acquire()
        print(job(), gevent.spawn(job).get(), gevent.spawn(copy_context().run, job).get())
    """)
    assert (code, out) == (0, "ran None None\n"), err


def test_arq_shares_only_within_the_task(async_client: AsyncClient) -> None:
    async def work(ctx: Any) -> str:
        return "ran"

    job = arq.locked_job(async_client, key="a", when_held="skip")(work)
    unlocked = arq.locked_job(async_client, key="a", when_held="fail", lock_direct_calls=False)(work)

    async def main() -> None:
        guard = await async_client.mutex("a").acquire()
        assert await job({}) == "ran"
        assert list(await asyncio.gather(job({}), unlocked({}))) == [None, "ran"]
        with pytest.raises(LockContendedError):
            await unlocked({"job_id": "1", "redis": fakeredis.FakeAsyncRedis()})
        await guard.release()

    asyncio.run(main())


@pytest.mark.parametrize("queue", QUEUES)
def test_option_leaves_direct_calls_unlocked(queue: str, client: Client) -> None:
    with held_elsewhere(client, "a"):
        assert job_of(queue, client, lock_direct_calls=False)() == "unlocked"
    with pytest.raises(InvalidArgumentError, match="lock_direct_calls"):
        job_of(queue, client, lock_direct_calls="no")


def test_option_still_locks_celery_messages_and_batches(client: Client) -> None:
    task = job_of("celery", client, lock_direct_calls=False)
    assert task.apply().get() == "locked"
    assert task.map([1]).apply().get() == ["locked"]


def test_option_still_locks_rq_jobs_and_callbacks(
    client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    function = job_of("rq", client, lock_direct_calls=False)
    monkeypatch.setitem(globals(), "body", function)
    queued = Queue(is_async=False, connection=fakeredis.FakeRedis()).enqueue(function)
    assert queued.return_value() == "locked"
    assert function(queued, queued.connection, None) == "locked"


def test_option_still_locks_a_dramatiq_message_with_another_ticket(client: Client) -> None:
    middleware = QuorlockMiddleware(client)
    broker = StubBroker(middleware=[middleware])
    actor = dramatiq.actor(broker=broker, actor_name="debit", lock_key="a", lock_direct_calls=False)(
        lambda: client.mutex("a").locked()
    )
    ticket = client.mutex("b").acquire().detach().encode()
    message = MessageProxy(actor.message().copy(options={"quorlock_ticket": ticket}))
    middleware.before_process_message(broker, message)
    try:
        assert actor()
    finally:
        middleware.after_process_message(broker, message)
    assert not actor()
