"""Schedules of both clients, on the in-memory node."""

from __future__ import annotations

import asyncio
import functools
import inspect
import io
import struct
import subprocess
import threading
import time
from concurrent.futures import Future, ThreadPoolExecutor
from datetime import UTC, date, datetime, timedelta
from typing import Any
from zoneinfo import ZoneInfo

import pytest
from apscheduler.schedulers.background import BackgroundScheduler
from celery import Celery
from polling import wait_until
from quorlock import (
    AsyncClient,
    AsyncGuard,
    Client,
    Guard,
    InvalidArgumentError,
    LeaseLostError,
    LockContendedError,
    QuorlockError,
)

MONTH = timedelta(days=31)


@pytest.fixture
def due() -> datetime:
    return datetime.now(UTC).replace(microsecond=0)


def nothing(guard: Guard, due: datetime) -> None:
    pass


async def nothing_async(guard: AsyncGuard, due: datetime) -> None:
    pass


def test_each_firing_runs_once_with_its_guard_and_due_time(client: Client, due: datetime) -> None:
    runs: list[datetime] = []

    def work(guard: Guard, at: datetime) -> None:
        assert Guard.current() is guard
        with guard.reenter() as inner:
            assert guard.due == inner.due == at
        runs.append(at)

    schedule = client.schedule("report")
    later = due + timedelta(milliseconds=1)
    assert not schedule.is_done(due)
    assert [schedule.run(work, at) for at in (due, due, later, later)] == [True, False, True, False]
    assert not schedule.run(work, due.astimezone(ZoneInfo("Asia/Kolkata")))
    assert schedule.is_done(due)
    assert runs == [due, later]


def test_decorator_keeps_the_signature_and_uses_the_window(client: Client) -> None:
    def report(region: str, *, pages: int = 1) -> tuple[str, int, datetime | None]:
        return region, pages, Guard.current().due

    decorated = client.scheduled("report", window=timedelta(days=1), retention=MONTH)(report)
    assert inspect.signature(decorated) == inspect.signature(report)
    first = decorated("eu", pages=2)
    assert first is not None
    assert first[:2] == ("eu", 2)
    assert first[2] is not None
    assert first[2].timestamp() % 86400 == 0
    # Midnight can fall between two calls, but not twice.
    assert None in (decorated("us"), decorated("us"))


def test_exception_counts_as_a_run(client: Client, due: datetime) -> None:
    with pytest.raises(ZeroDivisionError):
        client.schedule("report").run(lambda guard, due: 1 / 0, due)
    assert not client.schedule("report").run(nothing, due)


@pytest.mark.parametrize("takeover", [True, False])
@pytest.mark.parametrize("shutdown", [KeyboardInterrupt, asyncio.CancelledError])
def test_shutdown_is_taken_over_unless_takeover_is_off(
    client: Client, due: datetime, shutdown: type[BaseException], takeover: bool
) -> None:
    def work(guard: Guard, due: datetime) -> None:
        raise shutdown

    schedule = client.schedule("report", takeover=takeover)
    with pytest.raises(shutdown):
        schedule.run(work, due)
    assert schedule.run(nothing, due) is takeover


def test_abandoned_run_is_taken_over(client: Client, due: datetime) -> None:
    schedule = client.schedule("report")
    assert schedule.run(lambda guard, due: guard.abandon(), due)
    assert schedule.run(nothing, due)


def test_run_of_a_closed_client_is_taken_over(memory: list[str], client: Client, due: datetime) -> None:
    closing = Client(memory)
    with pytest.raises(QuorlockError):
        closing.schedule("report").run(lambda guard, due: closing.close(0), due)
    assert client.schedule("report").run(nothing, due)


@pytest.mark.parametrize("fails", [False, pytest.param(True, marks=pytest.mark.long("slow variation"))])
def test_run_that_exceeds_hold_max_has_failed(
    client: Client, due: datetime, fails: bool, caplog: pytest.LogCaptureFixture
) -> None:
    def work(guard: Guard, due: datetime) -> None:
        guard.extend(60)
        assert guard.lost.wait(30)
        if fails:
            raise OSError

    schedule = client.schedule("report")
    with pytest.raises(OSError if fails else LeaseLostError):
        schedule.run(work, due, ttl=2.5, hold_max=2.5)
    assert not schedule.run(nothing, due)
    assert getattr(schedule.last_run(), "outcome", None) == "failed"
    assert "not recorded" not in caplog.text


def test_concurrent_firings_run_once_each_without_overlap(client: Client, due: datetime) -> None:
    running = threading.Lock()
    runs: list[datetime] = []

    def work(guard: Guard, at: datetime) -> None:
        assert running.acquire(blocking=False)
        time.sleep(0.01)
        runs.append(at)
        running.release()

    firings = [due + timedelta(seconds=n) for n in range(3)]
    with ThreadPoolExecutor(12) as pool:
        assert sum(pool.map(lambda at: client.schedule("report").run(work, at), firings * 4)) == 3
    assert sorted(runs) == firings


def test_returned_future_keeps_the_lock(client: Client, due: datetime) -> None:
    schedule = client.schedule("report")
    future: Future[None] = Future()
    assert schedule.run(lambda guard, due: future, due)
    with pytest.raises(LockContendedError):
        schedule.run(nothing, due, wait=0)
    future.set_result(None)
    wait_until("the firing is done", lambda: schedule.is_done(due))


@pytest.mark.parametrize(
    ("finish", "is_repeated"),
    [
        (lambda future, guard: future.set_exception(OSError()), False),
        (lambda future, guard: future.set_exception(SystemExit()), True),
        (lambda future, guard: future.cancel(), True),
        (lambda future, guard: (guard.abandon(), future.set_exception(OSError())), True),
    ],
    ids=["exception", "shutdown", "cancelled", "abandoned"],
)
def test_returned_future_is_repeated_only_if_it_was_interrupted(
    client: Client, due: datetime, finish: Any, is_repeated: bool
) -> None:
    schedule = client.schedule("report")
    future: Future[None] = Future()
    guards: list[Guard] = []

    def work(guard: Guard, due: datetime) -> Future[None]:
        guards.append(guard)
        return future

    assert schedule.run(work, due)
    finish(future, guards[0])
    assert schedule.run(nothing, due, wait=30) is is_repeated


def test_returned_process_that_fails_counts_as_a_run(client: Client, due: datetime) -> None:
    schedule = client.schedule("report")
    processes: list[subprocess.Popen[bytes]] = []

    def work(guard: Guard, due: datetime) -> object:
        processes.append(subprocess.Popen(["sh", "-c", "read line; exit 3"], stdin=subprocess.PIPE))
        guard.keep_until(processes[0])
        return processes[0]

    assert schedule.run(work, due)
    processes[0].communicate()
    assert not schedule.run(nothing, due, wait=30)


def test_returned_task_that_fails_counts_as_a_run(async_client: AsyncClient, due: datetime) -> None:
    async def main() -> None:
        future: asyncio.Future[None] = asyncio.Future()

        async def work(guard: AsyncGuard, due: datetime) -> object:
            return future

        schedule = async_client.schedule("report")
        assert await schedule.run(work, due)
        future.set_exception(OSError())
        assert not await schedule.run(nothing_async, due, wait=30)
        assert isinstance(future.exception(), OSError)

    asyncio.run(main())


def test_run_under_its_own_mutex_is_rejected(client: Client) -> None:
    job = client.scheduled("report", window=60, wait=5)(lambda: "ran")
    with pytest.raises(InvalidArgumentError, match="deadlock"):
        client.locked("report")(job)()
    with client.mutex("report"), pytest.raises(InvalidArgumentError, match="deadlock"):
        job()
    assert client.locked("other")(job)() == "ran"


def test_async_run_under_its_own_mutex_is_rejected(async_client: AsyncClient) -> None:
    @async_client.scheduled("report", window=60, wait=5)
    async def job() -> str:
        return "ran"

    async def main() -> None:
        with pytest.raises(InvalidArgumentError, match="deadlock"):
            await async_client.locked("report")(job)()
        async with async_client.mutex("report"):
            with pytest.raises(InvalidArgumentError, match="deadlock"):
                await job()
            # Another task can wait, because this block does not wait for that task.
            task = asyncio.create_task(job())
            await asyncio.sleep(0)
        assert await task == "ran"

    asyncio.run(main())


def clock_change(direction: int) -> datetime:
    """Returns 02:30 on a day of this month on which the clocks go forward (1) or back (-1) over it.

    The time zone is synthetic, because a real zone's change can be older than the longest retention.
    """
    today = datetime.now(UTC)
    start, end = (today.month, (today.month + 5) % 12 + 1)[::direction]
    # A TZif file without transitions. Its last line sets the changes to the second Sunday of a month.
    block = struct.pack(">5s15x6llBB4s", b"TZif2", 0, 0, 0, 0, 1, 4, 3600, 0, 0, b"CET")
    rule = f"\nCET-1CEST,M{start}.2.0/2,M{end}.2.0/3\n".encode()
    zone = ZoneInfo.from_file(io.BytesIO(block + block + rule))
    week = (datetime(today.year, today.month, day, 2, 30, tzinfo=zone) for day in range(8, 15))
    return next(each for each in week if each.isoweekday() == 7)


def test_repeated_local_time_is_two_firings(client: Client) -> None:
    first = clock_change(-1)
    second = first.replace(fold=1)
    assert first == second, "Python ignores fold when it compares times in one zone"
    runs: list[datetime] = []
    schedule = client.schedule("report", retention=MONTH)
    for at in (second, first, first, second.astimezone(UTC)):
        schedule.run(lambda guard, due: runs.append(due), at)
    assert [(run.hour, run.minute) for run in runs] == [(1, 30), (0, 30)]


def test_skipped_local_time_is_the_firing_of_the_same_instant(client: Client) -> None:
    skipped = clock_change(1)
    schedule = client.schedule("report", retention=MONTH)
    assert schedule.run(nothing, skipped)
    assert not schedule.run(nothing, skipped.replace(hour=3))
    assert schedule.run(nothing, skipped.replace(hour=1))


def test_async_firing_runs_once(async_client: AsyncClient, due: datetime) -> None:
    @async_client.scheduled("decorated", window=60)
    async def report(region: str) -> tuple[str, bool]:
        await asyncio.sleep(0)
        return region, AsyncGuard.current().due is not None

    async def abandon(guard: AsyncGuard, at: datetime) -> None:
        guard.abandon()

    async def fail(guard: AsyncGuard, at: datetime) -> None:
        raise KeyError(at)

    async def main() -> None:
        assert await report("eu") == ("eu", True)
        schedule = async_client.schedule("report")
        assert sum(await asyncio.gather(*(schedule.run(nothing_async, due) for _ in range(4)))) == 1
        with pytest.raises(KeyError) as raised:
            await async_client.schedule("failing").run(fail, due)
        assert raised.value.args == (due,)
        assert await async_client.schedule("abandoned").run(abandon, due)
        assert await async_client.schedule("abandoned").run(nothing_async, due)
        assert await async_client.schedule("failing").is_done(due)

    asyncio.run(main())


def test_cancelled_run_is_taken_over(async_client: AsyncClient, due: datetime) -> None:
    async def main() -> None:
        started = asyncio.Event()

        async def hang(guard: AsyncGuard, due: datetime) -> None:
            started.set()
            await asyncio.Event().wait()

        schedule = async_client.schedule("report")
        runner = asyncio.create_task(schedule.run(hang, due))
        await started.wait()
        waiter = asyncio.create_task(schedule.run(nothing_async, due))
        runner.cancel()
        assert await waiter
        assert runner.cancelled()

    asyncio.run(main())


def generator() -> Any:
    yield


@pytest.mark.parametrize(
    ("field", "call"),
    [
        ("schedule.window_ms", lambda client: client.schedule("report", window=0)),
        ("schedule.window_ms", lambda client: client.scheduled("report", window=timedelta(0))),
        ("schedule.retention_ms", lambda client: client.scheduled("report", retention=0)),
        ("schedule.takeover", lambda client: client.schedule("report", takeover="no")),
        ("name", lambda client: client.scheduled(nothing)),
        ("on_lost", lambda client: client.scheduled("report", on_lost=1)),
        ("function", lambda client: client.scheduled("report")(generator)),
        ("function", lambda client: client.scheduled("report")(None)),
        ("work", lambda client: client.schedule("report").run(lambda: None)),
        ("work", lambda client: client.schedule("report").run(None)),
        ("due", lambda client: client.schedule("report").run(lambda *_: 0, datetime.now())),
        ("due", lambda client: client.schedule("report").run(lambda *_: 0, date.today())),
        ("due", lambda client: client.schedule("report").run(lambda *_: 0, time.time())),
    ],
)
@pytest.mark.parametrize("kind", [Client, AsyncClient])
def test_invalid_argument_is_rejected_before_any_io(
    memory: list[str], kind: Any, field: str, call: Any
) -> None:
    async def finish(result: Any) -> None:
        await result

    def attempt(action: Any) -> None:
        result = action(client)
        if inspect.isawaitable(result):
            asyncio.run(finish(result))

    # Any I/O of a closed client would raise ClientClosedError.
    client = kind(memory)
    attempt(kind.close)
    with pytest.raises(InvalidArgumentError) as raised:
        attempt(call)
    assert raised.value.field == field


def test_firing_older_than_the_retention_is_rejected(client: Client, due: datetime) -> None:
    with pytest.raises(InvalidArgumentError, match="further in the past"):
        client.schedule("report").run(nothing, due - MONTH)


def test_timer_faster_than_the_window_is_logged(
    client: Client, caplog: pytest.LogCaptureFixture
) -> None:
    job = client.scheduled("report", window=MONTH)(lambda: None)
    for _ in range(4):
        job()
    assert caplog.text.count("called twice within its window") == 1


def test_function_must_match_the_client(client: Client, async_client: AsyncClient) -> None:
    plain: Any = nothing
    with pytest.raises(InvalidArgumentError, match="Use AsyncClient"):
        client.scheduled("report")(nothing_async)
    with pytest.raises(InvalidArgumentError, match="async def"):
        async_client.scheduled("report")(plain)


def test_decorator_above_a_celery_task_is_rejected(client: Client) -> None:
    with pytest.raises(InvalidArgumentError, match="Put `scheduled` below"):
        client.scheduled("report")(Celery(set_as_current=False).task(nothing))


@pytest.mark.parametrize("is_started", [False, True])
@pytest.mark.parametrize("is_wrapped", [False, True])
def test_decorator_above_scheduled_job_is_rejected(
    client: Client, is_started: bool, is_wrapped: bool
) -> None:
    scheduler = BackgroundScheduler(timezone="UTC")
    if is_started:
        scheduler.start(paused=True)
    register = scheduler.scheduled_job("cron", hour=3)
    register(client.scheduled("correct")(lambda: None))
    job = register(lambda: None)
    with pytest.raises(InvalidArgumentError, match="below `scheduled_job`"):
        client.scheduled("report")(functools.wraps(job)(lambda: job()) if is_wrapped else job)
    if is_started:
        scheduler.shutdown()


@pytest.mark.parametrize(
    ("name", "expected"),
    [
        ("report:{region}", ["report:eu", "report:us", None]),
        ("{{app}}:{region!s}", ["{app}:eu", "{app}:us", None]),
        ("{app}:report", ["{app}:report", None, None]),
        ("{{region}}", ["{{region}}", None, None]),
    ],
)
def test_name_is_a_template_if_it_names_a_parameter(name: str, expected: list[str | None]) -> None:
    with Client(["memory://template"]) as client:

        @client.scheduled(name, window=MONTH)
        def report(region: str = "eu") -> str:
            return Guard.current().resource

        assert [report(), report("us"), report(region="eu")] == expected

    async def main() -> None:
        async with AsyncClient(["memory://async-template"]) as client:

            @client.scheduled(name, window=MONTH)
            async def report(region: str = "eu") -> str:
                return AsyncGuard.current().resource

            assert [await report(), await report("us"), await report(region="eu")] == expected

    asyncio.run(main())


def test_template_that_cannot_be_filled_is_rejected(client: Client) -> None:
    def report(region: str | None = None) -> None:
        pytest.fail("the function ran under a name with a placeholder")

    with pytest.raises(InvalidArgumentError, match=r"^name: uses 'day', which is not a parameter"):
        client.scheduled("{region}:{day}")(report)
    with pytest.raises(InvalidArgumentError, match=r"^region: is None"):
        client.scheduled("report:{region}")(report)()


@pytest.mark.parametrize(
    "name",
    ["{tenant}:report", "a:{tenantId}:b", "a:{}", "a:{customer}", "a:{ tenant_id }", "a:{b", "a:%s"],
)
def test_placeholder_that_misses_its_parameter_is_rejected(name: str, client: Client) -> None:
    with pytest.raises(InvalidArgumentError, match=r"^name: "):
        client.scheduled(name, window=60)(lambda tenant_id: None)


def test_template_is_filled_from_any_keyword_but_keeps_a_hash_tag(client: Client) -> None:
    def report(**options: str) -> str:
        return Guard.current().resource

    assert client.scheduled("report:{tenant}", window=60)(report)(tenant="acme") == "report:acme"
    assert client.scheduled("{billing}:report", window=60)(report)(tenant="acme") == "{billing}:report"
