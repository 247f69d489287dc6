"""Tests a lost lock with an `AsyncClient`. See docs/guides/testing.md."""

import asyncio
from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from quorlock import AsyncClient


async def export(client: AsyncClient, upload: Callable[[], Awaitable[None]]) -> None:
    """The code under test."""
    task = asyncio.current_task()
    assert task is not None
    async with client.mutex("export").using(on_lost=lambda guard: task.cancel()):
        await upload()


@pytest.mark.anyio  # With pytest-asyncio, use @pytest.mark.asyncio.
@pytest.mark.parametrize("anyio_backend", ["asyncio"])
async def test_cancels_the_upload(quorlock_async_client: AsyncClient, anyio_backend: str) -> None:
    """A loss cancels the running upload."""
    started = asyncio.Event()

    async def upload() -> None:
        started.set()
        await asyncio.sleep(3600)

    task = asyncio.create_task(export(quorlock_async_client, upload))
    await started.wait()
    await quorlock_async_client.simulate_loss("export")
    with pytest.raises(asyncio.CancelledError):
        await task
