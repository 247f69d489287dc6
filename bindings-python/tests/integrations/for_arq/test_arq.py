"""arq, with one worker."""

from __future__ import annotations

import asyncio
import time
from datetime import datetime, timedelta
from typing import TYPE_CHECKING, Any

import pytest
from arq.connections import ArqRedis, create_pool
from arq.constants import job_key_prefix
from arq.worker import Retry, Worker, func
from arq_settings import settings_for
from quorlock import (
    AsyncClient,
    AsyncGuard,
    NotHeldError,
    Ticket,
)
from quorlock.integrations.arq import enqueue_locked, give_back, locked_job
from worker_suite import WorkerSuite

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from arq.jobs import Job
    from conftest import Stage

# What the queue itself warns of is not ours.
pytestmark = pytest.mark.filterwarnings("default")


@pytest.fixture(scope="module")
def stage(stage_of: Callable[[], Stage]) -> Stage:
    stage = stage_of()
    stage.worker("arq", "arq_app.WorkerSettings")
    return stage


def enqueue(stage: Stage, kind: str, function: str = "job", ttl: float = 60, **options: Any) -> bool:
    """Whether a job was enqueued."""

    async def main() -> bool:
        pool = await create_pool(settings_for(stage.broker))
        async with AsyncClient(stage.nodes.urls) as client:
            job = await enqueue_locked(pool, client, kind, function, kind, ticket_ttl=ttl, **options)
        await pool.aclose()
        return job is not None

    return asyncio.run(main())


def run_here(
    stage: Stage, work: Callable[[int], Awaitable[None]], key: str, times: int = 1
) -> list[bool]:
    """Runs a job of one id so many times, in this process; whether each try adopted its lock."""
    adopted = []

    async def main() -> None:
        client = AsyncClient(stage.nodes.urls)

        @locked_job(client, busy_delay=0.1, retry_ttl=0.1)
        async def job(ctx: dict[str, Any]) -> None:
            adopted.append(AsyncGuard.current().is_adopted)
            await work(len(adopted))

        settings = settings_for(stage.broker)
        async with await create_pool(settings, default_queue_name=key) as pool:
            for _ in range(times):
                assert await enqueue_locked(pool, client, key, "job", _job_id=key)
                functions = [func(job, name="job", keep_result=0)]
                options: dict[str, Any] = {"burst": True, "handle_signals": False, "poll_delay": 0.01}
                await Worker(functions, queue_name=key, redis_pool=pool, **options).async_run()

    asyncio.run(main())
    return adopted


class TestWorker(WorkerSuite):
    """Runs the shared tests on arq."""

    def publish(self, stage: Stage, function: str, name: str, ttl: float) -> object:
        return enqueue(stage, name, function, ttl) or None

    def deliver(self, stage: Stage, ticket: str, kind: str) -> Callable[[], bool]:
        async def send() -> Job | None:
            async with await create_pool(settings_for(stage.broker)) as pool:
                return await pool.enqueue_job("job", kind, quorlock_ticket=ticket)

        job = asyncio.run(send())
        assert job is not None
        return lambda: not stage.connection.exists(job_key_prefix + job.job_id)


def test_a_job_that_arq_knows_gives_the_lock_back(stage: Stage) -> None:
    assert enqueue(stage, "known", _job_id="known", _defer_by=60)
    assert not enqueue(stage, "known:other", _job_id="known")
    stage.is_free("known:other")


def test_a_next_try_comes_whatever_becomes_of_the_lock(
    stage: Stage, monkeypatch: pytest.MonkeyPatch
) -> None:
    def offer(*_: object, **__: object) -> None:
        raise NotHeldError("the lock cannot be passed on")

    async def work(tries: int) -> None:
        if tries == 1:
            monkeypatch.setattr(AsyncGuard, "_offer", offer)
            raise Retry

    assert run_here(stage, work, "unkept") == [True, False]


def test_a_next_try_comes_later_than_it_should(stage: Stage) -> None:
    async def work(tries: int) -> None:
        if tries == 1:
            raise Retry(defer=0.5)

    # By then `retry_ttl` is over; the lock itself lives for its own ttl at least.
    assert run_here(stage, work, "late try") == [True, True]


def test_an_id_may_be_used_again(stage: Stage) -> None:
    async def work(tries: int) -> None:
        if tries == 1:
            raise Retry

    assert run_here(stage, work, "again", times=2) == [True, True, True]


def test_waiting_for_a_busy_lock_uses_up_no_try(stage: Stage) -> None:
    tries: list[int] = []
    looks: list[int] = []
    ticket = stage.client.mutex("patient").acquire().detach(60)
    guard = stage.client.adopt(ticket)

    async def main() -> None:
        client = AsyncClient(stage.nodes.urls)

        @locked_job(client, busy_delay=0.05)
        async def job(ctx: dict[str, Any]) -> None:
            tries.append(ctx["job_try"])

        async def look(ctx: dict[str, Any]) -> None:
            looks.append(ctx["job_try"])
            if len(looks) == 5:
                guard.abandon()

        settings = settings_for(stage.broker)
        async with await create_pool(settings, default_queue_name="patient") as pool:
            await pool.enqueue_job("job", quorlock_ticket=ticket.encode())
            options: dict[str, Any] = {"burst": True, "handle_signals": False, "poll_delay": 0.01}
            functions = [func(job, name="job", max_tries=2)]
            worker = Worker(
                functions, queue_name="patient", redis_pool=pool, on_job_end=look, **options
            )
            await worker.async_run()

    asyncio.run(main())
    assert tries == [1]


def test_a_job_that_was_published_without_a_lock_fails(async_client: AsyncClient) -> None:
    @locked_job(async_client)
    async def job(ctx: dict[str, Any]) -> str:
        return "ran"

    # As it is called by a worker, and as by anybody else.
    with pytest.raises(NotHeldError, match="publish it with enqueue_locked"):
        asyncio.run(job({"job_id": "1", "job_try": 1}))
    assert asyncio.run(job({})) == "ran"


@pytest.mark.parametrize("how", ["_defer_by", "_defer_until"])
def test_a_delay_makes_the_ticket_good_for_longer(how: str, async_client: AsyncClient) -> None:
    started, delay = time.monotonic(), timedelta(seconds=100)
    options: dict[str, Any] = {how: delay if how == "_defer_by" else datetime.now() + delay}

    class Pool:
        async def enqueue_job(self, *_: object, quorlock_ticket: str, **__: object) -> str:
            return quorlock_ticket

    pool: Any = Pool()
    job: Any = asyncio.run(enqueue_locked(pool, async_client, "a", "job", ticket_ttl=5, **options))
    assert 104.9 - (time.monotonic() - started) <= Ticket.decode(job).ttl <= 105.1


def play(stage: Stage, name: str, play: Callable[[ArqRedis, AsyncClient], Awaitable[None]]) -> None:
    """Plays with a queue of the test's own."""

    async def main() -> None:
        settings = settings_for(stage.broker)
        async with (
            await create_pool(settings, default_queue_name=name) as pool,
            AsyncClient(stage.nodes.urls) as client,
        ):
            await play(pool, client)

    asyncio.run(main())


async def work(pool: ArqRedis, job: Any, **options: Any) -> None:
    """Does what is in the queue."""
    settings: dict[str, Any] = {"burst": True, "handle_signals": False, "poll_delay": 0.01, **options}
    functions = [func(job, name="job")]
    worker = Worker(functions, queue_name=pool.default_queue_name, redis_pool=pool, **settings)
    await worker.async_run()


@pytest.mark.parametrize("how", ["aborted", "taken out", "forgotten"])
def test_a_job_that_never_runs_gives_its_lock_to_the_next(how: str, stage: Stage, name: str) -> None:
    async def plays(pool: ArqRedis, client: AsyncClient) -> None:
        async def enqueue() -> Job | None:
            return await enqueue_locked(pool, client, name, "job", ticket_ttl=600)

        async def end(job: Job) -> None:
            if how == "taken out":
                await pool.zrem(name, job.job_id)
            elif how == "forgotten":
                await pool.delete(job_key_prefix + job.job_id)
            else:
                with pytest.raises(TimeoutError):
                    await job.abort(timeout=0)
                await work(pool, locked_job(client)(plays), allow_abort_jobs=True)

        first = await enqueue()
        assert first is not None
        assert await enqueue() is None
        await end(first)
        second = await enqueue()
        assert second is not None
        await end(second)
        # And for those who enqueue nothing.
        assert await client.mutex(name).try_acquire() is None
        assert await give_back(pool, client, second.job_id)
        assert not await give_back(pool, client, second)
        (await client.mutex(name).acquire(wait=0)).abandon()

    play(stage, name, plays)


def test_a_worker_that_retries_nothing_puts_no_job_off(stage: Stage, name: str) -> None:
    async def plays(pool: ArqRedis, client: AsyncClient) -> None:
        @locked_job(client, key=name, busy_delay=0.05)
        async def job(ctx: dict[str, Any]) -> str:
            return AsyncGuard.current().resource

        sent = await pool.enqueue_job("job")
        assert sent is not None
        guard = await client.mutex(name).acquire()
        asyncio.get_running_loop().call_later(0.3, guard.abandon)
        await work(pool, job, retry_jobs=False)
        assert await sent.result(timeout=30) == name

    play(stage, name, plays)


@pytest.mark.parametrize("why", ["no retries", "last try", "too long"])
def test_a_job_that_does_not_come_again_gives_the_lock_back(why: str, stage: Stage, name: str) -> None:
    settings: dict[str, dict[str, Any]] = {
        "no retries": {"retry_jobs": False},
        "last try": {"max_tries": 1},
        "too long": {"job_timeout": 0.1},
    }

    async def plays(pool: ArqRedis, client: AsyncClient) -> None:
        @locked_job(client, busy_delay=60)
        async def job(ctx: dict[str, Any]) -> None:
            if why == "too long":
                await asyncio.sleep(10)
            raise Retry

        async def look(ctx: dict[str, Any]) -> None:
            (await client.mutex(name).acquire(wait=0)).abandon()
            free.append(name)

        free: list[str] = []
        await enqueue_locked(pool, client, name, "job", ticket_ttl=60)
        await work(pool, job, on_job_end=look, **settings[why])
        assert free == [name]

    play(stage, name, plays)


def test_done_work_is_remembered_until_arq_cannot_bring_it_again(
    stage: Stage, name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    asked: list[Any] = []

    async def adopt(*args: Any, redelivery: float = 0, **kwargs: Any) -> AsyncGuard:
        asked.append(redelivery)
        return await adopted(*args, **kwargs)

    adopted = AsyncClient.adopt
    monkeypatch.setattr(AsyncClient, "adopt", adopt)

    async def plays(pool: ArqRedis, client: AsyncClient) -> None:
        @locked_job(client)
        async def job(ctx: dict[str, Any]) -> None: ...

        await enqueue_locked(pool, client, name, "job", ticket_ttl=60)
        await work(pool, job, job_timeout=90_000)

    started = time.monotonic()
    play(stage, name, plays)
    expected = pytest.approx(90_070, abs=time.monotonic() - started + 0.1)
    assert asked == [expected]


def test_a_function_that_is_not_decorated_leaves_its_lock_to_the_next(stage: Stage, name: str) -> None:
    async def plays(pool: ArqRedis, client: AsyncClient) -> None:
        async def job(ctx: dict[str, Any]) -> None: ...

        enqueued = await enqueue_locked(pool, client, name, "job", ticket_ttl=600)
        assert enqueued is not None
        await work(pool, job)
        with pytest.raises(TypeError, match="quorlock_ticket"):
            await enqueued.result(timeout=30)
        assert await enqueue_locked(pool, client, name, "job") is not None

    play(stage, name, plays)
