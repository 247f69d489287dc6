"""The guards of ``with lock:``: each leaves where it entered."""

from __future__ import annotations

import sys
from typing import TYPE_CHECKING, Any, TypeAlias, TypeVar

from quorlock import _open_blocks
from quorlock.errors import InvalidArgumentError, invalid

if TYPE_CHECKING:
    from collections.abc import Callable
    from types import FrameType

__all__ = ["Entered", "enter", "leave"]

G = TypeVar("G", bound=Any)

Entered: TypeAlias = list[tuple["FrameType", object, G]]
"""Whose block each guard was entered in, by which thread or task, and the guard."""

# Any thread of theirs may enter, and any other leave, as with `asyncio.to_thread`: whose block it is is
# not known.
_POOLS = frozenset({"concurrent.futures.thread", "anyio._backends._asyncio"})


def enter(entered: Entered[G], who: object, guard: G) -> None:
    """Notes that the caller's caller, which is the thread or task ``who``, entered with ``guard``."""
    frame = sys._getframe(2)
    # The frame itself, not its id: another one may be where a frame was that has ended.
    one = (frame, None if _is_pool(frame) else who, guard)
    try:
        _open_blocks.opened(guard, frame)
        entered.append(one)
    except BaseException:
        # A signal between two steps: nobody will leave this block.
        if one in entered:
            entered.remove(one)
        guard.abandon()
        raise


def leave(entered: Entered[G], whoami: Callable[[], object]) -> G:
    """The guard with which the caller's caller entered.

    A block may be left by another thread or task than entered it, as web frameworks and test fixtures
    do: first counts whose block it is, then who asks. The only one inside leaves, whoever asks.

    Raises:
        InvalidArgumentError: Several are inside, and none of them is known to be the caller's. To guess
            would end the lock of another one's work.
    """
    frame = sys._getframe(2)
    mine = None
    try:
        mine = _of(entered, frame, whoami)
        entered.remove(mine)
    except InvalidArgumentError:
        raise
    except BaseException:
        # A signal between two steps: the block ends all the same.
        mine = mine or _of(entered, frame, whoami)
        if mine in entered:
            entered.remove(mine)
        mine[2].abandon()
        raise
    return mine[2]


def _of(
    entered: Entered[G], frame: FrameType, whoami: Callable[[], object]
) -> tuple[FrameType, object, G]:
    if len(entered) == 1:
        return entered[0]
    last_first = entered[::-1]
    for one in last_first:
        if one[0] is frame:
            return one
    if not _is_pool(frame):
        me = whoami()
        for one in last_first:
            if one[1] == me:
                return one
    raise invalid(
        "lock",
        "several blocks of this lock are open, and which of them ends here is not known: "
        "use `acquire` and the guard's `release`, or a lock object for each block",
    )


def _is_pool(frame: FrameType) -> bool:
    return frame.f_globals.get("__name__") in _POOLS
