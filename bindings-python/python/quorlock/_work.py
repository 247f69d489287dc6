"""The work under way here, and the guards it is under: the innermost is the current one."""

from __future__ import annotations

import asyncio
import threading
from contextvars import ContextVar
from typing import TYPE_CHECKING, Any, NamedTuple

from quorlock._running import Baseline

if TYPE_CHECKING:
    from collections.abc import Iterator
    from contextvars import Token


class Work(NamedTuple):
    """Work under a guard."""

    guard: Any
    who: int
    """Which thread or task does it: a number that is its own for as long as it does."""
    outer: Work | None


_work: ContextVar[Work | None] = ContextVar("quorlock_work", default=None)


def begin(guard: Any) -> Token[Work | None]:
    """Makes ``guard`` the current one, until `end` is given what this returns."""
    if guard is not None and guard._baseline is None:
        guard._baseline = Baseline()
    return _work.set(Work(guard, _who(), _work.get()))


def end(begun: Token[Work | None]) -> None:
    """Makes the guard from before the current one."""
    _work.reset(begun)


def current() -> Any:
    """The guard of the innermost work, or ``None``."""
    work = _work.get()
    return None if work is None else work.guard


def own() -> Iterator[Any]:
    """The guards this very thread or task works under.

    A task inherits those of the one that made it, which may release them while it waits.
    """
    me, work = _who(), _work.get()
    while work is not None:
        if work.who == me:
            yield work.guard
        work = work.outer


def _who() -> int:
    task = None if asyncio._get_running_loop() is None else asyncio.current_task()
    return threading.get_ident() if task is None else id(task)
