"""When `simulate_loss` returns, the loss is visible in every documented way."""

from __future__ import annotations

import asyncio
import queue
import threading
import time
from typing import TYPE_CHECKING, Any

import pytest
from quorlock import (
    AsyncClient,
    AsyncGuard,
    Client,
    Event,
    Guard,
    InvalidArgumentError,
    LeaseLostError,
    NotHeldError,
)
from quorlock._operations import _simulated_loss

if TYPE_CHECKING:
    from collections.abc import Callable

# Each lock type, as a function of a client. A second holder is excluded for each of them.
LOCKS: dict[str, Callable[[Any], Any]] = {
    "mutex": lambda client: client.mutex("a"),
    "multi": lambda client: client.multi(["b", "a"]),
    "semaphore": lambda client: client.semaphore("a", limit=1),
    "write": lambda client: client.rwlock("a").write(),
    "upgradeable": lambda client: client.rwlock("a").upgradeable(),
}


@pytest.mark.parametrize("kind", LOCKS)
def test_loss_is_visible_on_return(memory: list[str], kind: str) -> None:
    events: list[Event] = []
    calls: list[tuple[Guard, str]] = []

    def on_lost(guard: Guard) -> None:
        time.sleep(0.02)
        calls.append((guard, threading.current_thread().name))

    with Client(memory, on_event=events.append) as client, Client(memory) as rival:
        guard = LOCKS[kind](client).acquire(on_lost=on_lost)
        assert client.simulate_loss("a") == 1
        assert calls == [(guard, "quorlock-callbacks")]
        assert [event.detail for event in events if event.kind == "lost"] == ["majority"]
        assert (guard.is_held, guard.loss, guard.lost.wait(0)) == (False, "majority", True)
        with pytest.raises(LeaseLostError):
            guard.check()
        with LOCKS[kind](rival).acquire(wait=0) as successor:
            assert successor.fencing_token > guard.fencing_token


@pytest.mark.parametrize("kind", LOCKS)
def test_async_loss_is_visible_on_return(memory: list[str], kind: str) -> None:
    async def main() -> None:
        events: list[Event] = []
        calls: list[AsyncGuard] = []
        async with AsyncClient(memory, on_event=events.append) as client, AsyncClient(memory) as rival:
            guard = await LOCKS[kind](client).acquire(on_lost=calls.append)
            assert await client.simulate_loss("a") == 1
            assert calls == [guard]
            assert [event.detail for event in events if event.kind == "lost"] == ["majority"]
            assert (guard.is_held, guard.loss, await guard.lost.wait(0)) == (False, "majority", True)
            await (await LOCKS[kind](rival).acquire(wait=0)).release()

    asyncio.run(main())


def test_only_this_clients_locks_of_that_name_are_lost(client: Client, memory: list[str]) -> None:
    readers = [client.rwlock("a").read().acquire() for _ in range(2)]
    with Client(memory) as other, other.rwlock("a").read(), client.mutex("ab"):
        assert client.simulate_loss("a") == 2
    assert [reader.loss for reader in readers] == ["majority", "majority"]


def test_rejects_a_lock_that_is_not_held(client: Client, async_client: AsyncClient) -> None:
    with pytest.raises(NotHeldError):
        client.simulate_loss("a")
    with client.mutex("a"), pytest.raises(NotHeldError):
        asyncio.run(async_client.simulate_loss("a"))
    with pytest.raises(InvalidArgumentError, match="name"):
        client.simulate_loss(42)  # type: ignore[arg-type]


def test_blocks_and_decorators_raise(client: Client) -> None:
    def lose() -> None:
        client.simulate_loss("a")

    with pytest.raises(LeaseLostError), client.mutex("a"):
        lose()
    with pytest.raises(LeaseLostError), client.mutex("a").using(wait=0):
        lose()
    for decorator in client.mutex("a").using(), client.locked("a"), client.locked("a", limit=2):
        with pytest.raises(LeaseLostError):
            decorator(lose)()
    with pytest.raises(LeaseLostError):
        client.scheduled("a", window=60)(lose)()


def test_async_blocks_and_decorators_raise(async_client: AsyncClient) -> None:
    async def lose() -> None:
        await async_client.simulate_loss("a")

    async def main() -> None:
        with pytest.raises(LeaseLostError):
            async with async_client.mutex("a"):
                await lose()
        with pytest.raises(LeaseLostError):
            async with async_client.mutex("a").using(wait=0):
                await lose()
        with pytest.raises(LeaseLostError):
            await async_client.locked("a")(lose)()

    asyncio.run(main())


def test_run_once_job_can_run_again(client: Client) -> None:
    job = client.once("a", retention=60)
    first = job.begin()
    assert first is not None
    with pytest.raises(LeaseLostError), first:
        client.simulate_loss("a")
        first.check()
    second = job.begin(wait=0)
    assert second is not None
    second.complete()
    assert job.begin() is None


def test_leader_loses_its_term(client: Client) -> None:
    with client.elect("a") as election:
        term = election.wait_until_leader()
        client.simulate_loss("a")
        assert term.loss == "majority"


def test_callback_has_cancelled_the_task_on_return(async_client: AsyncClient) -> None:
    async def work(started: asyncio.Event) -> None:
        task = asyncio.current_task()
        assert task is not None
        async with async_client.mutex("a").using(on_lost=lambda _: task.cancel()):
            started.set()
            await pending[0]

    async def main() -> None:
        pending.append(asyncio.get_running_loop().create_future())
        started = asyncio.Event()
        task = asyncio.create_task(work(started))
        await started.wait()
        await async_client.simulate_loss("a")
        assert pending[0].cancelled()
        with pytest.raises(asyncio.CancelledError):
            await task

    pending: list[asyncio.Future[None]] = []
    asyncio.run(main())


def test_callback_can_simulate_a_loss_and_close_the_client(client: Client) -> None:
    results: list[object] = []
    second = client.mutex("b").acquire()
    first = client.mutex("a").acquire(
        on_lost=lambda _: results.extend([client.simulate_loss("b"), client.close()])
    )
    client.simulate_loss("a")
    assert (results, first.loss, second.loss) == ([1, True], "majority", "majority")


def test_warns_if_a_callback_is_blocked(client: Client, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(_simulated_loss, "_CALLBACK_SECONDS", 0.05)
    resume: queue.Queue[None] = queue.Queue()
    guard = client.mutex("a").acquire(on_lost=lambda _: resume.get())
    try:
        with pytest.warns(RuntimeWarning, match="callback is blocked") as caught:
            client.simulate_loss("a")
    finally:
        resume.put(None)
    assert (caught[0].filename, guard.loss) == (__file__, "majority")
