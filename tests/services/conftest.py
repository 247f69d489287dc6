"""Fixtures for all service tests."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from servers import Server, Servers

if TYPE_CHECKING:
    from collections.abc import Iterator


@pytest.fixture
def server() -> Iterator[Server]:
    """Starts an empty server, which stores the locks and the test's records."""
    with Servers(1) as servers:
        yield servers.servers[0]
