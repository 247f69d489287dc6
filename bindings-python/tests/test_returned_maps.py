"""A job that returns the iterator of `Executor.map` is done when all of its calls have succeeded."""

from __future__ import annotations

import asyncio
import gc
import multiprocessing
import threading
from concurrent.futures import (
    CancelledError,
    Executor,
    Future,
    InterpreterPoolExecutor,
    ProcessPoolExecutor,
    ThreadPoolExecutor,
)
from typing import TYPE_CHECKING, Any

import pytest
from quorlock import AsyncClient, Client, InvalidArgumentError, Ticket
from quorlock._results._deferred_results import follow, hold_for

if TYPE_CHECKING:
    from collections.abc import Callable


class ManualPool(Executor):
    """An executor whose calls end when the test ends them."""

    def __init__(self) -> None:
        self.calls: list[Future[Any]] = []

    def submit(self, fn: Any, /, *args: Any, **kwargs: Any) -> Future[Any]:
        self.calls.append(Future())
        return self.calls[-1]


def process_pool(workers: int) -> Executor:
    return ProcessPoolExecutor(workers, multiprocessing.get_context("spawn"))


def run_job(client: Client, work: Callable[[], object], inspect: Any = hold_for) -> Any:
    """Ends a run-once job like a queue adapter."""
    guard = client.once("bill", 60).begin()
    assert guard is not None
    with guard:
        return inspect(work(), guard)


def is_done(client: Client) -> bool:
    """Waits for the job's lock to be released, and returns whether the job was recorded."""
    client.mutex("bill").acquire(wait=5).release()
    return client.once("bill", 60).is_done()


def ticket_of(client: Client) -> str:
    return client.once("bill", 60).publish(lambda ticket: ticket.encode()) or ""


def finished(*texts: str, **options: Any) -> Any:
    with ThreadPoolExecutor() as pool:
        return pool.map(int, texts, **options)


@pytest.mark.parametrize("kind", [ThreadPoolExecutor, process_pool, InterpreterPoolExecutor])
def test_handle_waits_for_the_calls_of_each_executor(client: Client, kind: Any) -> None:
    ticket = ticket_of(client)
    with kind(1) as pool:
        with pytest.raises(ValueError, match="declined"):
            client.handle(ticket, lambda _: pool.map(int, ["1", "declined"]))
        results = client.handle(ticket, lambda _: pool.map(int, "123", chunksize=2))
        assert client.once("bill", 60).is_done()
    assert list(results or ()) == [1, 2, 3]


def test_asyncio_handles_and_schedules_a_map(async_client: AsyncClient) -> None:
    async def work(*_: object) -> Any:
        return finished("1", "2")

    async def send(ticket: Ticket) -> str:
        return ticket.encode()

    async def main() -> None:
        ticket = await async_client.once("bill", 60).publish(send)
        assert list(await async_client.handle(ticket or "", work) or ()) == [1, 2]
        assert await async_client.once("bill", 60).is_done()
        await async_client.schedule("report").run_now(work)

    asyncio.run(main())


def test_schedule_records_the_outcome_of_the_calls(client: Client) -> None:
    good, bad = client.schedule("good"), client.schedule("bad")
    good.run_now(lambda *_: finished("1"))
    with pytest.raises(ValueError, match="declined"):
        bad.run_now(lambda *_: finished("1", "declined"))
    assert [getattr(each.last_run(), "outcome", None) for each in (good, bad)] == [
        "succeeded",
        "failed",
    ]


@pytest.mark.parametrize(
    "work",
    [finished, lambda: {"paid": [finished("1")]}, lambda: finished("1", "2", buffersize=3)],
    ids=["empty", "nested", "buffered"],
)
def test_finished_map_is_recorded(client: Client, work: Callable[[], object]) -> None:
    run_job(client, work)
    assert is_done(client)


@pytest.mark.parametrize("fails", [False, True])
@pytest.mark.parametrize("reads_first", [False, True])
def test_running_calls_keep_the_lock(client: Client, fails: bool, reads_first: bool) -> None:
    pool = ManualPool()

    def work() -> object:
        results = pool.map(int, "12")
        pool.calls[0].set_result(1)
        if reads_first:
            next(results)
        return results

    run_job(client, work)
    assert client.mutex("bill").locked()
    if fails:
        pool.calls[1].set_exception(ValueError())
    else:
        pool.calls[1].set_result(2)
    assert is_done(client) is not fails


def test_cancelled_call_fails_the_job_and_other_calls_keep_the_lock(client: Client) -> None:
    pool = ManualPool()
    results = pool.map(int, "12")
    pool.calls[0].cancel()
    with pytest.raises(CancelledError):
        run_job(client, lambda: results)
    assert client.mutex("bill").locked()
    pool.calls[1].set_result(2)
    assert not is_done(client)


def test_call_that_fails_just_before_the_release_is_not_recorded(client: Client) -> None:
    pool = ManualPool()

    def inspect(result: object, guard: object) -> None:
        hold_for(result, guard)
        pool.calls[0].set_exception(ValueError())

    run_job(client, lambda: pool.map(int, "1"), inspect)
    assert not is_done(client)


def test_map_with_unsubmitted_calls_is_rejected_and_keeps_the_lock(client: Client) -> None:
    pool = ManualPool()
    with pytest.raises(InvalidArgumentError, match="has not run"):
        client.handle(ticket_of(client), lambda _: pool.map(int, "12", buffersize=1))
    assert client.mutex("bill").locked()
    pool.calls[0].set_result(1)
    assert not is_done(client)


@pytest.mark.parametrize("text", ["1", "declined"])
def test_direct_call_of_a_run_once_task_need_not_read_the_map(client: Client, text: str) -> None:
    run_job(
        client, lambda: finished(text), lambda result, guard: follow(result, guard, is_current=True)
    )
    assert is_done(client) is (text == "1")


def test_locked_function_keeps_its_lock_if_the_caller_drops_the_map(client: Client) -> None:
    may_end = threading.Event()
    with ThreadPoolExecutor() as pool:
        client.locked("bill")(lambda: pool.map(may_end.wait, [10]))()
        guard = client.mutex("bill").try_acquire()
        may_end.set()
    assert guard is None
    client.mutex("bill").acquire(wait=5).release()


async def charge_later(number: int) -> None:
    pytest.fail("nothing awaits this")


def charge_lazily(number: int) -> Any:
    yield pytest.fail("nothing reads this")


@pytest.mark.filterwarnings("ignore:coroutine .* was never awaited")
@pytest.mark.parametrize("call", [charge_later, charge_lazily, lambda number: charge_lazily(number)])
def test_map_whose_calls_run_no_work_fails_the_job(call: Any, client: Client) -> None:
    def work(_: object) -> Any:
        with ThreadPoolExecutor(1) as pool:
            return pool.map(call, [1, 2])

    job = client.once("batch", 60)
    with pytest.raises(InvalidArgumentError, match="has not run"):
        client.handle(job.publish(lambda ticket: ticket.encode()) or "", work)
    assert not job.is_done()
    gc.collect()
