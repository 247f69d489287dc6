"""Finds the guards whose `with` block encloses the running code."""

from __future__ import annotations

import sys
import weakref
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from types import FrameType

__all__: list[str] = []

# Weak references, so that the guard of an abandoned coroutine is still collected.
_guards: weakref.WeakValueDictionary[int, Any] = weakref.WeakValueDictionary()


def opened(guard: Any, frame: FrameType) -> None:
    """Records that `frame` has entered a block with `guard`."""
    guard._block_frame = frame
    _guards[id(guard)] = guard


def closed(guard: Any) -> None:
    """Records that the block of `guard` has ended."""
    guard._block_frame = None
    _guards.pop(id(guard), None)


def enclosing() -> list[Any]:
    """Returns the guards of the open blocks on the current call stack.

    Blocks of other threads, other tasks and suspended generators are not on that stack.
    """
    frames: set[FrameType] = set()
    frame: FrameType | None = sys._getframe()
    while frame is not None:
        frames.add(frame)
        frame = frame.f_back
    guards = (reference() for reference in _guards.valuerefs())
    return [guard for guard in guards if guard is not None and guard._block_frame in frames]
