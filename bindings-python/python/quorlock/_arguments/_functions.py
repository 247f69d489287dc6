"""Checks of the functions that `locked` and `using` decorate."""

from __future__ import annotations

import inspect
from types import FunctionType
from typing import TYPE_CHECKING, Any

from quorlock._arguments._keys import wrapped_by
from quorlock.errors import invalid

if TYPE_CHECKING:
    from collections.abc import Callable

__all__: list[str] = []

# Methods with which tasks of Celery, Dramatiq, Huey and similar libraries are sent to a worker.
_SENDING = (
    "apply_async",
    "delay",
    "send_with_options",
    "call_local",
    "kiq",
    "defer",
    "enqueue",
    "remote",
)


def reject_task(function: Any, decorator: str) -> None:
    """Rejects a task object, because workers call its inner function and would bypass the lock."""
    for link in wrapped_by(function):
        # Workers import a plain function by name, as RQ does, and so get the locked version.
        if isinstance(link, FunctionType):
            continue
        # Celery's proxy reports the task's class only through `__class__`.
        kind = link.__class__
        if any(callable(getattr(kind, name, None)) for name in _SENDING):
            raise invalid(
                "function",
                "is already a task, so workers would call the function without this lock. Put "
                f"`{decorator}` below the decorator that creates the task",
            )


def calls_as(function: Any, *predicates: Callable[[Any], bool]) -> bool:
    """Returns whether a predicate matches `function` or the `__call__` method of its class."""
    call = inspect.getattr_static(function.__class__, "__call__", None)
    return any(matches(function) or matches(call) for matches in predicates)
