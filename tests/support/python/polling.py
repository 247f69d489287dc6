"""Waits for a condition, with a deadline and a description."""

from __future__ import annotations

import asyncio
import time
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator


def wait_until(description: str, condition: Callable[..., object], within: float = 10.0) -> None:
    """Polls until `condition()` is truthy. Raises `AssertionError` after `within` seconds."""
    for delay in _delays(description, condition, within):
        time.sleep(delay)


async def wait_until_async(
    description: str, condition: Callable[..., object], within: float = 10.0
) -> None:
    """Polls like `wait_until`, without blocking the event loop."""
    for delay in _delays(description, condition, within):
        await asyncio.sleep(delay)


def _delays(description: str, condition: Callable[[], object], within: float) -> Iterator[float]:
    deadline = time.monotonic() + within
    while not condition():
        assert time.monotonic() < deadline, f"timed out after {within} s waiting until {description}"
        yield 0.01
