"""Finds the guards whose `with` block encloses the running code."""

from __future__ import annotations

import sys
from typing import TYPE_CHECKING, Any
from weakref import ref

if TYPE_CHECKING:
    from types import FrameType

__all__: list[str] = []

# Weak references, so that the guard of an abandoned coroutine is still collected.
# The keys are an ordered set. The containers of `weakref` are several times slower.
_guards: dict[ref[Any], None] = {}


def _forget(reference: ref[Any]) -> None:
    _guards.pop(reference, None)


def opened(guard: Any, frame: FrameType) -> None:
    """Records that `frame` has entered a block with `guard`."""
    guard._block_frame = frame
    _guards[ref(guard, _forget)] = None


def closed(guard: Any) -> None:
    """Records that the block of `guard` has ended."""
    guard._block_frame = None
    # Two references to the same live guard are equal.
    _guards.pop(ref(guard), None)


def enclosing() -> list[Any]:
    """Returns the guards of the open blocks on the current call stack.

    Blocks of other threads, other tasks and suspended generators are not on that stack.
    """
    frames: set[FrameType] = set()
    frame: FrameType | None = sys._getframe()
    while frame is not None:
        frames.add(frame)
        frame = frame.f_back
    # Iterate over a copy, because other threads open and close blocks concurrently.
    guards = (reference() for reference in _guards.copy())
    return [guard for guard in guards if guard is not None and guard._block_frame in frames]
