"""pytest fixtures for code that uses Quorlock. See docs/guides/testing.md.

pytest loads this plugin for every test run in an environment that has Quorlock installed. The plugin is
therefore a separate package, and imports `quorlock` only when a test uses one of its clients.
"""

from __future__ import annotations

import os
from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    from collections.abc import Iterator

    from quorlock import AsyncClient, Client

__all__ = ["quorlock_async_client", "quorlock_client", "quorlock_url"]


@pytest.fixture
def quorlock_url() -> str:
    """Returns the URL of an empty in-memory node that no other test uses."""
    # Test suites often seed `random` or replace `uuid4`, which would repeat a name.
    return f"memory://pytest-{os.urandom(8).hex()}"


@pytest.fixture
def quorlock_client(quorlock_url: str) -> Iterator[Client]:
    """Returns a `Client` for the node at `quorlock_url`, and closes it after the test."""
    from quorlock import Client

    client = Client([quorlock_url])
    yield client
    client._close_blocking()


@pytest.fixture
def quorlock_async_client(quorlock_url: str) -> Iterator[AsyncClient]:
    """Returns an `AsyncClient` for the node at `quorlock_url`, and closes it after the test.

    This fixture is synchronous, so it works with pytest-asyncio, AnyIO and `asyncio.run`.
    """
    from quorlock import AsyncClient

    client = AsyncClient([quorlock_url])
    yield client
    client._close_blocking()
