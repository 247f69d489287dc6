"""Matches each exit of `with lock:` to the guard that the same block acquired.

Threads and tasks can share one lock object, and `__exit__` receives no reference to its block. Each
guard is therefore recorded with the frame and the thread or task that entered the block.
"""

import sys
from collections.abc import Callable
from types import FrameType
from typing import Any, TypeAlias, TypeVar

from quorlock.errors import InvalidArgumentError, invalid

__all__ = ["Entered", "enter", "leave"]

G = TypeVar("G", bound=Any)

Entered: TypeAlias = list[tuple["FrameType", object, G]]
"""For each open block: its frame, the thread or task that entered it, and its guard."""

# In these thread pools, one thread may enter a block and another may exit it, as with
# `asyncio.to_thread`. The thread then does not identify the block.
_POOLS = frozenset({"concurrent.futures.thread", "anyio._backends._asyncio"})


def enter(entered: Entered[G], owner: object, guard: G) -> None:
    """Records the block that is calling `__enter__`. `owner` identifies its thread or task."""
    frame = sys._getframe(2)
    # Keep the frame and not its ID, because a new frame can reuse the address of a finished one.
    block = (frame, owner, guard)
    try:
        guard._is_in_block = True
        guard._native.begin_work()
        entered.append(block)
    except BaseException:
        # A signal handler raised, so `__exit__` will never be called for this block.
        if block in entered:
            entered.remove(block)
        guard.abandon()
        raise


def leave(entered: Entered[G], get_owner: Callable[[], object]) -> G:
    """Removes the block that is calling `__exit__`, and returns its guard.

    Web frameworks and test fixtures may exit a block in another thread or task. If only one block is
    open, it is chosen. Otherwise the block is matched by its frame, and then by its thread or task.

    Raises:
        InvalidArgumentError: Several blocks are open and none matches. A guess could release a lock
            that other code still needs.
    """
    frame = sys._getframe(2)
    ending = None
    try:
        ending = _find_block(entered, frame, get_owner)
        entered.remove(ending)
    except InvalidArgumentError:
        raise
    except BaseException:
        # A signal handler raised. The block is ending anyway, so its lock must be released.
        ending = ending or _find_block(entered, frame, get_owner)
        if ending in entered:
            entered.remove(ending)
        ending[2].abandon()
        raise
    return ending[2]


def _find_block(
    entered: Entered[G], frame: FrameType, get_owner: Callable[[], object]
) -> tuple[FrameType, object, G]:
    if len(entered) == 1:
        return entered[0]
    last_first = entered[::-1]
    for block in last_first:
        if block[0] is frame:
            return block
    if not _is_pool(frame):
        caller = get_owner()
        for block in last_first:
            if block[1] == caller and not _is_pool(block[0]):
                return block
    raise invalid(
        "lock",
        "has several open `with` blocks, and Quorlock cannot determine which one is exiting. Create "
        "a separate lock object for each block, or call `acquire` and then the guard's `release`",
    )


def _is_pool(frame: FrameType) -> bool:
    return frame.f_globals.get("__name__") in _POOLS
