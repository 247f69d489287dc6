"""A cancelled arq job keeps its lock only if arq runs the job again."""

from __future__ import annotations

import asyncio
import contextlib
import signal
import time
from typing import TYPE_CHECKING, Any

import pytest
from arq.connections import ArqRedis, create_pool
from arq.worker import Retry, Worker, func
from arq_settings import settings_for
from quorlock import AsyncClient, AsyncGuard
from quorlock.integrations.arq import enqueue_locked, locked_job
from servers import Servers

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Callable, Iterator

pytestmark = pytest.mark.filterwarnings("ignore::DeprecationWarning")

HOUR = 3600


@pytest.fixture(scope="module")
def broker() -> Iterator[str]:
    with Servers(1) as servers:
        yield servers.urls[0]


class Queue:
    """A queue with one locked job, whose lock lasts ten minutes unless it is released."""

    def __init__(self, pool: ArqRedis, client: AsyncClient) -> None:
        self.pool, self.client = pool, client

    def worker(self, job: Callable[[], Awaitable[None]], **options: Any) -> Worker:
        @locked_job(self.client, busy_delay=600)
        async def locked(ctx: dict[str, Any]) -> None:
            await job()

        return Worker(
            [func(locked, name="job")],
            queue_name=self.pool.default_queue_name,
            redis_pool=self.pool,
            handle_signals=False,
            poll_delay=0.01,
            **{"burst": True, **options},
        )

    async def check_released(self) -> None:
        assert await self.pool.zcard(self.pool.default_queue_name) == 0
        await (await self.client.mutex("a").acquire(wait=5)).release()

    async def check_kept(self) -> None:
        adopted = []

        async def job() -> None:
            adopted.append(AsyncGuard.current().is_adopted)

        assert await self.client.mutex("a").try_acquire() is None
        await self.worker(job).async_run()
        assert adopted == [True]


@contextlib.asynccontextmanager
async def queue_of(broker: str, memory: list[str]) -> AsyncIterator[Queue]:
    async with (
        await create_pool(settings_for(broker), default_queue_name=memory[0]) as pool,
        AsyncClient(memory) as client,
    ):
        assert await enqueue_locked(pool, client, "a", "job", ticket_ttl=600)
        yield Queue(pool, client)


def step_clock(monkeypatch: pytest.MonkeyPatch, seconds: float) -> None:
    """Steps `time.time`. arq is not affected, because it has its own reference to the function."""
    real = time.time
    monkeypatch.setattr(time, "time", lambda: real() + seconds)


def test_a_timeout_releases_the_lock_whatever_the_wall_clock_shows(
    broker: str, memory: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    step_clock(monkeypatch, -HOUR)

    async def main() -> None:
        async with queue_of(broker, memory) as queue:
            await queue.worker(lambda: asyncio.sleep(60), job_timeout=0.3).async_run()
            await queue.check_released()

    asyncio.run(main())


@pytest.mark.parametrize("handler", ["handle_sig", "handle_sig_wait_for_completion"])
def test_a_shutdown_keeps_the_lock_whatever_the_wall_clock_shows(
    handler: str, broker: str, memory: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    step_clock(monkeypatch, HOUR)

    async def main() -> None:
        polling = asyncio.Lock()

        async def poll_under_lock() -> None:
            async with polling:
                await poll()

        async def job() -> None:
            # Stop the polling first. During a command, redis-py can lose a cancellation or a pipeline.
            await polling.acquire()
            getattr(worker, handler)(signal.SIGTERM)
            await asyncio.sleep(60)

        async with queue_of(broker, memory) as queue:
            ended = asyncio.Event()

            async def on_job_end(ctx: dict[str, Any]) -> None:
                ended.set()

            worker = queue.worker(job, burst=False, on_job_end=on_job_end)
            poll = worker._poll_iteration
            monkeypatch.setattr(worker, "_poll_iteration", poll_under_lock)
            running = asyncio.ensure_future(worker.async_run())
            await ended.wait()
            running.cancel()
            await asyncio.wait([running, *worker.tasks.values()])
            await queue.check_kept()

    asyncio.run(asyncio.wait_for(main(), 30))


def test_a_job_that_raises_cancelled_error_keeps_the_lock(broker: str, memory: list[str]) -> None:
    async def job() -> None:
        raise asyncio.CancelledError

    async def main() -> None:
        async with queue_of(broker, memory) as queue:
            await queue.worker(job, max_burst_jobs=1).async_run()
            await queue.check_kept()

    asyncio.run(main())


def test_a_timeout_before_the_ticket_is_adopted_releases_the_lock(
    broker: str, memory: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    async def slow_pttl(_: str) -> int:
        with contextlib.suppress(asyncio.CancelledError):
            await asyncio.sleep(60)
        return 0

    async def main() -> None:
        async with queue_of(broker, memory) as queue:
            monkeypatch.setattr(queue.pool, "pttl", slow_pttl)
            worker = queue.worker(lambda: asyncio.sleep(0), job_timeout=0.1)
            await worker.async_run()
            assert (worker.jobs_complete, worker.jobs_failed) == (0, 1)
            await queue.check_released()

    asyncio.run(main())


def test_a_timeout_while_the_lock_is_kept_for_a_retry_releases_the_lock(
    broker: str, memory: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    send = AsyncGuard._send

    async def slow_send(guard: AsyncGuard, store: Any) -> None:
        await send(guard, store)
        await asyncio.sleep(0.6)

    async def job() -> None:
        monkeypatch.setattr(AsyncGuard, "_send", slow_send)
        raise Retry

    async def main() -> None:
        async with queue_of(broker, memory) as queue:
            await queue.worker(job, job_timeout=0.3).async_run()
            await queue.check_released()

    asyncio.run(main())


def test_a_timeout_releases_the_lock_while_the_workers_polling_is_being_cancelled(
    broker: str, memory: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """redis-py 5 checks a connection under `asyncio.timeout(0)`, which cancels the polling task."""

    async def main() -> None:
        has_started, is_cancelled, has_ended = asyncio.Event(), asyncio.Event(), asyncio.Event()

        async def poll_with_timeout() -> None:
            await poll()
            if not worker.tasks or has_ended.is_set():
                return
            await has_started.wait()
            task: Any = asyncio.current_task()
            task.cancel()
            with contextlib.suppress(asyncio.CancelledError):
                await asyncio.sleep(600)
            is_cancelled.set()
            await has_ended.wait()
            task.uncancel()

        async def on_job_start(ctx: dict[str, Any]) -> None:
            has_started.set()
            await is_cancelled.wait()

        async def on_job_end(ctx: dict[str, Any]) -> None:
            has_ended.set()

        async with queue_of(broker, memory) as queue:
            hooks = {"on_job_start": on_job_start, "on_job_end": on_job_end}
            worker = queue.worker(job_that_times_out(monkeypatch), job_timeout=HOUR, **hooks)
            poll = worker._poll_iteration
            monkeypatch.setattr(worker, "_poll_iteration", poll_with_timeout)
            await worker.async_run()
            assert worker.jobs_failed == 1
            await queue.check_released()

    asyncio.run(main())


@pytest.mark.parametrize("is_timed_out", [False, True])
def test_a_cancelled_run_keeps_the_lock_while_the_workers_polling_continues(
    is_timed_out: bool, broker: str, memory: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """If its run is cancelled, arq retries a job, even if the job's timeout has expired before."""

    async def main() -> None:
        has_polled = asyncio.Event()

        async def poll_once() -> None:
            await poll()
            has_polled.set()

        async def job() -> None:
            # No Redis command may be in progress when the clock moves.
            await has_polled.wait()
            if is_timed_out:
                with contextlib.suppress(asyncio.CancelledError):
                    await job_that_times_out(monkeypatch)()
            (run,) = worker.tasks.values()
            run.cancel()
            await asyncio.sleep(600)

        async with queue_of(broker, memory) as queue:
            worker = queue.worker(job, job_timeout=HOUR, max_burst_jobs=1)
            poll = worker._poll_iteration
            monkeypatch.setattr(worker, "_poll_iteration", poll_once)
            await worker.async_run()
            assert worker.jobs_retried == 1
            await queue.check_kept()

    asyncio.run(main())


def job_that_times_out(monkeypatch: pytest.MonkeyPatch) -> Callable[[], Awaitable[None]]:
    """Returns a job that moves the event loop's clock past a `job_timeout` of one hour."""

    async def job() -> None:
        loop = asyncio.get_running_loop()
        real = loop.time
        monkeypatch.setattr(loop, "time", lambda: real() + HOUR)
        await asyncio.sleep(600)

    return job
