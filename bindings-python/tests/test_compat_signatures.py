"""The drop-in locks accept every call that the installed redis-py and valkey-py accept."""

from __future__ import annotations

import asyncio
import importlib
import inspect
from typing import TYPE_CHECKING, Any

import pytest
import redis.asyncio
import redis.asyncio.lock
from quorlock.compat.redis import AsyncLock
from servers import Server

if TYPE_CHECKING:
    from collections.abc import Iterator


@pytest.fixture(scope="module")
def server() -> Iterator[Server]:
    server = Server()
    yield server
    server.close()


def parameters_of(method: Any) -> list[tuple[str, object, object]]:
    return [
        (each.name, each.kind, each.default) for each in inspect.signature(method).parameters.values()
    ]


@pytest.mark.parametrize("library", ["redis", "valkey"])
@pytest.mark.parametrize(("kind", "module"), [("Lock", "lock"), ("AsyncLock", "asyncio.lock")])
def test_each_method_has_the_parameters_of_the_original(library: str, kind: str, module: str) -> None:
    original = importlib.import_module(f"{library}.{module}").Lock
    drop_in = getattr(importlib.import_module(f"quorlock.compat.{library}"), kind)
    methods = dict(inspect.getmembers(original, inspect.isfunction))
    # The constructor passes all its arguments on.
    del methods["__init__"]
    assert "acquire" in methods
    for name, method in methods.items():
        expected, found = parameters_of(method), parameters_of(getattr(drop_in, name))
        # The drop-in can have optional keyword arguments from a newer version of the library.
        newer = [each for each in found if each[1:] == (inspect.Parameter.KEYWORD_ONLY, None)]
        assert [each for each in found if each in expected or each not in newer] == expected, name


@pytest.mark.parametrize("token", [None, "mine"], ids=["engine", "original class"])
def test_the_async_lock_accepts_sleep(server: Server, name: str, token: str | None) -> None:
    async def main() -> None:
        async with redis.asyncio.Redis(port=server.port) as client:
            lock = AsyncLock(client, name, timeout=600)
            assert await lock.acquire(token=token, sleep=0.01)
            assert await lock.owned()
            await lock.release()

    asyncio.run(main())


def test_sleep_reaches_an_original_class_that_accepts_it(
    name: str, server: Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    received = []

    async def acquire(*_: object, sleep: float | None = None) -> bool:
        received.append(sleep)
        return True

    async def main() -> None:
        async with redis.asyncio.Redis(port=server.port) as client:
            assert await AsyncLock(client, name).acquire(token="mine", sleep=0)
            assert await AsyncLock(client, name).acquire(token="mine")

    monkeypatch.setattr(redis.asyncio.lock.Lock, "acquire", acquire)
    asyncio.run(main())
    assert received == [0, None]
