"""The `limit` option of `Client.locked` and `AsyncClient.locked`."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest
from quorlock import AsyncClient, Client, Guard, InvalidArgumentError


@pytest.mark.parametrize("key", ["customer:{customer}", lambda customer: f"customer:{customer}"])
@pytest.mark.parametrize("limit", [1, 2])
def test_a_call_needs_a_permit_of_the_semaphore(key: Any, limit: int, client: Client) -> None:
    @client.locked(key, limit=limit, when_held="skip")
    def work(customer: int) -> int:
        return len(Guard.current().slots)

    with client.semaphore("customer:7", limit).using(permits=limit):
        assert (work(7), work(8)) == (None, 1)
    assert work(7) == 1


def test_coroutines_run_up_to_the_limit(async_client: AsyncClient) -> None:
    async def main() -> None:
        started: asyncio.Queue[None] = asyncio.Queue()
        gate = asyncio.Event()

        @async_client.locked("customer", limit=2, when_held="skip")
        async def work(waits: bool) -> bool:
            started.put_nowait(None)
            return await gate.wait() if waits else False

        calls = []
        for _ in range(2):
            calls.append(asyncio.ensure_future(work(True)))
            await asyncio.wait_for(started.get(), 30)
        assert await work(False) is None
        gate.set()
        assert await asyncio.gather(*calls) == [True, True]

    asyncio.run(main())


def test_a_limit_is_never_ignored(client: Client) -> None:
    with pytest.raises(InvalidArgumentError, match="integer from 1 to 1000"):
        client.locked("a", limit=0)
    with pytest.raises(InvalidArgumentError, match="key that is a name"):
        client.locked(client.mutex("a"), limit=2)
    with pytest.raises(InvalidArgumentError, match="key that is a name"):
        client.locked(lambda: client.mutex("a"), limit=2)(lambda: None)()


def test_the_largest_limit_is_the_engines(client: Client) -> None:
    assert client.locked("a", limit=1000)(lambda: "ran")() == "ran"
    with pytest.raises(InvalidArgumentError):
        client.semaphore("a", 1001).acquire()
