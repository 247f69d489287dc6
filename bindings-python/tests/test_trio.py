"""Under Trio, `AsyncClient` explains what is supported, and `Client` works in a worker thread."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Any

import pytest
import trio
from quorlock import AsyncClient, Client, Guard

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

UNSUPPORTED = r"does not support Trio.*asyncio.*trio\.to_thread\.run_sync"


async def elect(client: AsyncClient) -> None:
    client.elect("a")


async def work() -> None:
    raise AssertionError("the work ran without its lock")


CALLS: dict[str, Callable[[AsyncClient], Awaitable[object]]] = {
    "client": lambda client: client.__aenter__(),
    "acquire": lambda client: client.mutex("a").acquire(),
    "block": lambda client: client.rwlock("a").read().__aenter__(),
    "using": lambda client: client.multi(["a", "b"]).using().__aenter__(),
    "semaphore": lambda client: client.semaphore("a", 2).try_acquire(),
    "once": lambda client: client.once("a", 60).begin(),
    "locked": lambda client: client.locked("a")(work)(),
    "elect": elect,
    "health": lambda client: client.health(),
}


@pytest.mark.parametrize("call", CALLS)
def test_async_client_fails_before_it_sends_a_request(async_client: AsyncClient, call: str) -> None:
    async def main() -> None:
        with pytest.raises(RuntimeError, match=UNSUPPORTED):
            await CALLS[call](async_client)

    trio.run(main)
    assert async_client.stats().rounds == 0


def test_trio_guest_is_rejected_and_its_asyncio_host_works(async_client: AsyncClient) -> None:
    async def guest() -> None:
        with pytest.raises(RuntimeError, match=UNSUPPORTED):
            await async_client.mutex("a").acquire()

    async def host() -> None:
        loop = asyncio.get_running_loop()
        done: asyncio.Future[Any] = loop.create_future()
        trio.lowlevel.start_guest_run(
            guest,
            run_sync_soon_threadsafe=loop.call_soon_threadsafe,
            done_callback=done.set_result,
            host_uses_signal_set_wakeup_fd=True,
        )
        async with async_client.mutex("b"):
            (await done).unwrap()

    asyncio.run(host())
    assert async_client.stats().acquired == 1


def test_missing_event_loop_names_the_alternatives(async_client: AsyncClient) -> None:
    with pytest.raises(RuntimeError, match=r"no running event loop.*asyncio.*use Client"):
        async_client.elect("a")


def test_blocking_client_works_in_a_worker_thread(client: Client) -> None:
    @client.locked("order:{number}")
    def charge(number: int) -> str:
        return Guard.current().resource

    assert trio.run(trio.to_thread.run_sync, charge, 7) == "order:7"
