"""Running work keeps its lock if its guard is collected, or if its client is closed."""

from __future__ import annotations

import asyncio
import gc
import signal
import threading
import time
from concurrent.futures import Future, ThreadPoolExecutor
from typing import TYPE_CHECKING, Any

import pytest
from polling import wait_until
from quorlock import AsyncClient, Client, Guard, InvalidArgumentError, LeaseLostError, Ticket
from scripts import run

if TYPE_CHECKING:
    from collections.abc import Callable

    from servers import Servers

    Work = Callable[[Guard], None]


def test_lock_of_a_collected_guard_expires(memory: list[str], client: Client) -> None:
    with pytest.warns(ResourceWarning, match="will expire"):
        assert Client(memory, ttl=1).mutex("a").try_acquire()
    gc.collect()
    assert client.mutex("a").try_acquire() is None
    client.mutex("a").acquire(wait=20).release()


def test_lock_of_a_collected_async_guard_is_freed_by_close(memory: list[str], client: Client) -> None:
    async def main() -> None:
        async with AsyncClient(memory, ttl=300) as owner:
            await owner.mutex("a").try_acquire()
            assert await owner.mutex("a").locked()

    with pytest.warns(ResourceWarning, match="will expire"):
        asyncio.run(main())
    assert not client.mutex("a").locked()


def test_collected_last_guard_of_a_reentered_lock_expires(client: Client) -> None:
    guard = client.mutex("a").acquire(ttl=1)
    guard.reenter().release()
    del guard
    assert client.mutex("a").try_acquire() is None
    client.mutex("a").acquire(wait=20).release()


def test_exit_frees_the_lock_of_a_collected_guard_and_client(five: Servers, name: str) -> None:
    program = """
        import gc, sys
        from quorlock import Client
        cycle = [Client(sys.argv[2:], ttl=300, connect_timeout=30).mutex(sys.argv[1]).acquire()]
        cycle.append(cycle)
        del cycle
        gc.collect()
        with Client(sys.argv[2:], connect_timeout=30) as other:
            print(other.mutex(sys.argv[1]).locked())
    """
    assert run(program, name, *five.urls)[:2] == (0, "True\n")
    with Client(five.urls, connect_timeout=30) as client:
        client.mutex(name).acquire(wait=20).release()


def in_lock_block(client: Client, work: Work) -> None:
    with client.mutex("a") as guard:
        work(guard)


def in_guard_block(client: Client, work: Work) -> None:
    with client.mutex("a").acquire() as guard:
        work(guard)


def in_locked_function(client: Client, work: Work) -> None:
    client.locked("a")(lambda: work(Guard.current()))()


def in_handle(client: Client, work: Work) -> None:
    client.handle(client.once("a", 60).publish(Ticket.encode) or "", work)


def in_schedule(client: Client, work: Work) -> None:
    client.schedule("a", window=3600).run(lambda guard, _: work(guard))


def in_generator(client: Client, work: Work) -> None:
    def rows(guard: Guard) -> Any:
        work(guard)
        yield

    list(client.locked("a")(lambda: rows(Guard.current()))())


WRAPPERS = [in_lock_block, in_guard_block, in_locked_function, in_handle, in_schedule, in_generator]


@pytest.mark.parametrize("wrapper", WRAPPERS)
def test_close_keeps_the_lock_until_the_work_ends(
    wrapper: Callable[[Client, Work], None], memory: list[str], client: Client
) -> None:
    owner, started, may_end = Client(memory, ttl=300), threading.Event(), threading.Event()
    guards: list[Guard] = []

    def work(guard: Guard) -> None:
        guards.append(guard)
        started.set()
        assert may_end.wait(30)

    idle = owner.mutex("idle").acquire()
    with ThreadPoolExecutor() as pool:
        running = pool.submit(wrapper, owner, work)
        try:
            assert started.wait(30)
            assert not owner.close(0)
            closing = pool.submit(owner.close, 30)
            wait_until("the idle lock is free", lambda: not client.mutex(idle.resource).locked())
            assert guards[0].loss == "closed"
            assert client.mutex("a").locked()
            assert not closing.done()
        finally:
            may_end.set()
        assert closing.result()
    assert isinstance(running.exception(), LeaseLostError)
    assert not client.mutex("a").locked()


@pytest.mark.parametrize("wrapper", [in_handle, in_schedule])
def test_job_that_closes_its_client_is_recorded(
    wrapper: Callable[[Client, Work], None], memory: list[str], client: Client
) -> None:
    owner, runs = Client(memory), list[bool]()
    wrapper(owner, lambda _: runs.append(owner.close(600)))
    assert runs == [False]
    assert owner.close(30)
    if wrapper is in_handle:
        assert client.once("a", 60).is_done()
    else:
        assert getattr(client.schedule("a").last_run(), "outcome", None) == "succeeded"


@pytest.mark.parametrize("wrapper", WRAPPERS)
@pytest.mark.parametrize("is_signalled", [False, True])
def test_close_inside_the_work_does_not_wait_for_it(
    wrapper: Callable[[Client, Work], None], is_signalled: bool, memory: list[str], client: Client
) -> None:
    owner, seen = Client(memory, ttl=300), list[object]()

    def close(*_: object) -> None:
        started = time.monotonic()
        # A job is interrupted after half of the timeout.
        timeout = 0.2 if wrapper in (in_handle, in_schedule) else 40
        seen.extend([owner.close(timeout), time.monotonic() - started < 20])

    def work(guard: Guard) -> None:
        if is_signalled:
            signal.raise_signal(signal.SIGINT)
        else:
            close()
        assert guard.lost.wait(30)
        seen.append(client.mutex("a").locked())

    before = signal.signal(signal.SIGINT, close)
    try:
        with pytest.raises(LeaseLostError):
            wrapper(owner, work)
    finally:
        signal.signal(signal.SIGINT, before)
    assert seen == [False, True, True]
    client.mutex("a").acquire(wait=20).release()


def test_close_inside_a_block_checks_its_timeout(client: Client) -> None:
    with client.mutex("a"), pytest.raises(InvalidArgumentError, match="timeout"):
        client.close(-1)


def test_close_keeps_the_lock_of_a_future(memory: list[str], client: Client) -> None:
    owner, future = Client(memory, ttl=300), Future[None]()
    guard = owner.mutex("a").acquire()
    guard.keep_until(future)
    guard.release()
    assert not owner.close(0.1)
    assert client.mutex("a").locked()
    future.set_result(None)
    client.mutex("a").acquire(wait=20).release()


def test_async_close_waits_for_another_task(memory: list[str]) -> None:
    async def main() -> None:
        owner, observer, started = AsyncClient(memory), AsyncClient(memory), asyncio.Event()
        was_locked: list[bool] = []

        async def work() -> None:
            async with owner.mutex("a") as guard:
                started.set()
                await guard.lost.wait()
                await asyncio.sleep(0.1)
                was_locked.append(await observer.mutex("a").locked())

        task = asyncio.create_task(work())
        await started.wait()
        assert await owner.close(30)
        assert was_locked == [True]
        assert not await observer.mutex("a").locked()
        with pytest.raises(LeaseLostError):
            await task

    asyncio.run(main())
