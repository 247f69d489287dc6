"""Direct calls, callbacks, requeue delays and dead workers in RQ, arq and Dramatiq."""

from __future__ import annotations

import asyncio
from concurrent.futures import Future, ThreadPoolExecutor
from typing import TYPE_CHECKING, Any

import dramatiq
import fakeredis
import pytest
from acquiring import acquire_for_job, adopt_ticket
from celery import Celery
from dramatiq.broker import MessageProxy
from dramatiq.brokers.stub import StubBroker
from holders import held_elsewhere
from quorlock import AsyncClient, AsyncGuard, Client, Guard, LockTimeoutError, NotHeldError
from quorlock.integrations import arq, rq
from quorlock.integrations._rules._jobs import JobRejected, Policy
from quorlock.integrations._rules._pairs import covers
from quorlock.integrations._rules._requeue import BACKOFF, requeue_count, requeue_delay
from quorlock.integrations.celery import locked_task
from quorlock.integrations.dramatiq import QuorlockMiddleware
from rq import Callback, Queue
from rq.job import Job

if TYPE_CHECKING:
    from collections.abc import Callable

    from conftest import Clock

pytestmark = pytest.mark.filterwarnings("default")

KEY = "account:{account}"
# RQ imports its jobs by name, so they and their client are global.
CLIENT = Client(["memory://calls"], wait=0.05)


@rq.locked_job(CLIENT, key=KEY)
def debit(account: str, inner: str = "") -> list[str]:
    return [*((debit(inner) or []) if inner else []), Guard.current().resource]  # type: ignore[misc]


@rq.locked_job(CLIENT, key=KEY)
async def debit_async(account: str) -> list[str]:
    await asyncio.sleep(0)
    Guard.current().check()
    return [Guard.current().resource]


@rq.locked_job(CLIENT, key="account:{job.args[0]}")
def on_success(job: Job, connection: Any, result: Any) -> None:
    connection.set("callback", Guard.current().resource)


@rq.locked_job(CLIENT)
def keyless(*_: object) -> str:
    return Guard.current().resource


def opaque(function: Any) -> Any:
    """A decorator that does not use `functools.wraps`."""
    return lambda: function()


@opaque
@rq.locked_job(CLIENT)
def decorated() -> None: ...


def ran() -> str:
    return "ran"


def caller(account: str) -> Any:
    return debit(account)


class Dispatching(Job):
    """A job class that chooses the function itself."""

    def _execute(self) -> Any:
        return debit(*self.args)


@pytest.fixture
def queue() -> Queue:
    return Queue(is_async=False, connection=fakeredis.FakeRedis())


RQ_CALLS: dict[str, Callable[[Any], Any]] = {
    "direct": lambda _: debit("7"),
    "coroutine": lambda _: asyncio.run(debit_async("7")),  # type: ignore[arg-type]
    "another job": lambda redis: Job.create(caller, ("7",), connection=redis).perform(),
    "job class": lambda redis: Dispatching.create(len, ("7",), connection=redis).perform(),
}


@pytest.mark.parametrize("way", RQ_CALLS)
def test_rq_locks_a_call_that_is_not_the_job(way: str, queue: Queue) -> None:
    assert RQ_CALLS[way](queue.connection) == ["account:7"]
    with held_elsewhere(CLIENT, "account:7"), pytest.raises(LockTimeoutError):
        RQ_CALLS[way](queue.connection)


@pytest.mark.parametrize("inner", ["1", "2"])
def test_rq_locks_a_nested_call(inner: str, queue: Queue) -> None:
    assert queue.enqueue(debit, "1", inner).return_value() == [f"account:{inner}", "account:1"]


def test_rq_locks_or_rejects_a_callback(queue: Queue) -> None:
    job = queue.enqueue(len, "7", on_success=Callback(on_success))
    assert queue.connection.get("callback") == b"account:7"
    with pytest.raises(NotHeldError, match="cannot pass a lock to a callback"):
        keyless(job, job.connection, None)
    with pytest.raises(LookupError, match="is_async=False"):
        keyless()


def test_rq_recognizes_its_job_under_another_decorator(queue: Queue) -> None:
    with pytest.raises(NotHeldError, match="publish it with enqueue_locked"):
        Job.create(f"{__name__}.decorated", connection=queue.connection).perform()


@pytest.mark.parametrize("ctx", [None, {}, {"job_id": "1"}, "worker"])
def test_arq_locks_direct_and_nested_calls(ctx: Any, memory: list[str]) -> None:
    async def main() -> None:
        client = AsyncClient(memory, wait=0.05)
        context = {"job_id": "1", "redis": fakeredis.FakeAsyncRedis()} if ctx == "worker" else ctx

        @arq.locked_job(client, key=KEY)
        async def work(ctx: Any, account: str, *inner: str) -> list[str]:
            nested = await asyncio.create_task(work(ctx, *inner)) if inner else []
            return [*nested, AsyncGuard.current().resource]

        assert await work(context, "1", "2", "1") == ["account:1", "account:2", "account:1"]
        async with client.mutex("account:2"):
            assert await work(None, "2") == ["account:2"]
            with pytest.raises(LockTimeoutError):
                await work(context, "1", "2")

    asyncio.run(main())


@pytest.mark.parametrize("way", ["call", "fn", "class", "perform"])
def test_dramatiq_locks_a_direct_call(way: str) -> None:
    stub = StubBroker(middleware=[QuorlockMiddleware(CLIENT)])

    class Debit(dramatiq.GenericActor):
        class Meta:
            broker = stub
            lock_key = KEY

        def perform(self, account: str) -> str:
            return Guard.current().resource

    generic: Any = Debit
    actor = dramatiq.actor(broker=stub, actor_name="debit", lock_key=KEY)(
        lambda account: Guard.current().resource
    )
    call = {"call": actor, "fn": actor.fn, "class": generic, "perform": generic.perform}[way]
    assert call("7") == "account:7"
    with held_elsewhere(CLIENT, "account:7"), pytest.raises(LockTimeoutError):
        call("7")


@pytest.mark.parametrize("ticket_key", ["account:7", "account:8"])
def test_dramatiq_locks_the_arguments_whatever_the_ticket(ticket_key: str) -> None:
    middleware = QuorlockMiddleware(CLIENT)
    broker = StubBroker(middleware=[middleware])
    actor = dramatiq.actor(broker=broker, actor_name="debit", lock_key=KEY)(
        lambda account: set(Guard.current().resources)
    )
    ticket = CLIENT.mutex(ticket_key).acquire().detach().encode()
    message = MessageProxy(actor.message("7").copy(options={"quorlock_ticket": ticket}))
    middleware.before_process_message(broker, message)
    try:
        assert actor("7") == {"account:7", ticket_key}
    finally:
        middleware.after_process_message(broker, message)


def test_only_the_default_delay_grows_and_has_jitter() -> None:
    assert requeue_delay(BACKOFF, 0) <= 0.2
    assert 2.5 <= requeue_delay(BACKOFF, 10) <= 5
    assert len({requeue_delay(BACKOFF, 10**9) for _ in range(20)}) == 20
    assert {requeue_delay(5.0, requeues) for requeues in range(20)} == {5}
    assert [requeue_count(stored) for stored in (None, "3", -1, 3)] == [0, 0, 0, 3]


KINDS: dict[str, Callable[[Any], Any]] = {
    "mutex": lambda client: client.mutex("a"),
    "semaphore": lambda client: client.semaphore("a", 1),
    "write": lambda client: client.rwlock("a").write(),
    "read": lambda client: client.rwlock("a").read(),
    "multi": lambda client: client.multi(["a", "b"]),
}


@pytest.mark.parametrize("held", KINDS)
def test_a_guard_covers_only_its_own_or_a_weaker_lock(held: str, client: Client) -> None:
    with KINDS[held](client) as guard:
        covered = {kind for kind, lock in KINDS.items() if covers(guard, lock(client))}
    assert covered == {held, {"write": "read", "multi": "mutex"}.get(held, held)}


@pytest.mark.parametrize("how", ["key", "ticket", "celery", "arq"])
@pytest.mark.parametrize("kind", ["semaphore", "write"])
def test_a_redelivered_job_outlasts_its_dead_worker(
    kind: str, how: str, memory: list[str], request: pytest.FixtureRequest
) -> None:
    client, async_client = Client(memory), AsyncClient(memory)
    lock, policy = KINDS[kind](client), Policy("skip").with_redelivery(before=True)
    # A dead worker does not renew its lease.
    if how == "ticket":
        ticket = lock.acquire().detach()
        # Unlike an acquisition, an adoption fails if the machine pauses for longer than its TTL.
        dead = client.adopt(ticket, renew=False)
        request.getfixturevalue("clock").let_expire(dead)
        adopt_ticket(client, ticket.encode(), policy, key=lock).release()
    else:
        dead = lock.acquire(ttl=0.4, renew=False)
    if how == "key":
        acquire_for_job(lock, policy).release()
    elif how == "celery":
        app = Celery(broker="memory://", set_as_current=False)
        base = locked_task(client, key=lock, when_held="skip")
        task = app.task(ran, base=base, shared=False, retry_on_worker_lost=True)
        task.push_request(called_directly=False, retries=1)
        assert task() == "ran"
    elif how == "arq":

        @arq.locked_job(async_client, key=KINDS[kind](async_client), when_held="skip")
        async def work(ctx: Any) -> str:
            return "ran"

        ctx = {"job_id": "1", "job_try": 2, "redis": fakeredis.FakeAsyncRedis()}
        assert asyncio.run(work(ctx)) == "ran"
    assert not dead.is_held


@pytest.mark.parametrize("kind", ["semaphore", "write"])
def test_a_redelivered_job_is_skipped_for_a_live_holder(
    kind: str, memory: list[str], clock: Clock
) -> None:
    with KINDS[kind](Client(memory)).using(ttl=600), pytest.raises(JobRejected) as refused:
        acquire_for_job(KINDS[kind](Client(memory)), Policy("skip").with_redelivery(before=True))
    assert not refused.value.requeue


def test_a_direct_call_reenters_the_lock_of_an_enclosing_block() -> None:
    @Celery(broker="memory://").task(base=locked_task(CLIENT, key=KEY), shared=False)  # type: ignore[untyped-decorator]
    def task(account: str) -> int | None:
        return Guard.current().fencing_token

    mutex = CLIENT.mutex("account:7")
    for block in (lambda: mutex, mutex.using, mutex.acquire, lambda: CLIENT.multi(["account:7", "b"])):
        with block() as guard:
            assert task("7") == guard.fencing_token
            assert debit("7") == [guard.resource]
            assert asyncio.run(debit_async("7")) == [guard.resource]  # type: ignore[arg-type]
            assert guard.is_held


def test_a_direct_call_does_not_reenter_a_block_that_runs_elsewhere() -> None:
    @CLIENT.mutex("account:7").using()
    def suspended() -> Any:
        yield debit("7")
        yield debit("7")

    generator = suspended()
    next(generator)
    with ThreadPoolExecutor() as pool:
        assert pool.submit(next, generator).result() == ["account:7"]
    with pytest.raises(LockTimeoutError):
        debit("7")
    generator.close()

    with CLIENT.mutex("account:7"), ThreadPoolExecutor() as pool, pytest.raises(LockTimeoutError):
        pool.submit(debit, "7").result()

    pending: Future[None] = Future()
    with CLIENT.mutex("account:7") as guard:
        guard.keep_until(pending)
    with pytest.raises(LockTimeoutError):
        debit("7")
    pending.set_result(None)
