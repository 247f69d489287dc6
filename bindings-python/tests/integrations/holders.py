"""Holds a lock as an unrelated caller would."""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Generator

    from quorlock import Client


@contextlib.contextmanager
def held_elsewhere(client: Client, name: str) -> Generator[None, None, None]:
    """Holds the mutex in a suspended generator, so a direct call in the block cannot re-enter it."""
    with client.mutex(name):
        yield
