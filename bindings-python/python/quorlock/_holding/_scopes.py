"""Tracks the guards of the locked functions and jobs that are running, for `Guard.current()`.

The scopes form a stack in a context variable, so each thread and task has its own.
"""

import asyncio
import threading
from collections.abc import Iterator
from contextvars import ContextVar, Token
from typing import Any, NamedTuple

from quorlock._holding._running import Baseline


class Scope(NamedTuple):
    """A running function or job, and its guard."""

    guard: Any
    owner: int
    """Identifies the thread or task that runs the function. Unique while it is running."""
    outer: Scope | None


_innermost: ContextVar[Scope | None] = ContextVar("quorlock_work", default=None)


def begin(guard: Any) -> Token[Scope | None]:
    """Makes `guard` the current guard. Returns the token to pass to `end`."""
    if guard is not None and guard._baseline is None:
        guard._baseline = Baseline()
    return _innermost.set(Scope(guard, _current_owner(), _innermost.get()))


def end(scope_token: Token[Scope | None]) -> None:
    """Restores the previous guard."""
    _innermost.reset(scope_token)


def current() -> Any:
    """Returns the guard of the innermost scope, or `None`."""
    scope = _innermost.get()
    return None if scope is None else scope.guard


def own() -> Iterator[Any]:
    """Yields the guards of the scopes that this thread or task has opened, innermost first.

    Scopes that a task inherited are excluded, because its creator may release them independently.
    """
    caller, scope = _current_owner(), _innermost.get()
    while scope is not None:
        if scope.owner == caller:
            yield scope.guard
        scope = scope.outer


def _current_owner() -> int:
    task = None if asyncio._get_running_loop() is None else asyncio.current_task()
    return threading.get_ident() if task is None else id(task)
