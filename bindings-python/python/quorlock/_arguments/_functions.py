"""Checks of the functions that `locked` and `using` decorate."""

import inspect
from collections.abc import Callable
from types import FunctionType
from typing import Any

from quorlock._arguments._keys import wrapped_by
from quorlock._arguments._registrations import registration_of
from quorlock.errors import invalid

__all__: list[str] = []

# Methods with which tasks of Celery, Dramatiq, Huey, Airflow and similar libraries reach a worker.
_SENDING = (
    "apply_async",
    "delay",
    "send_with_options",
    "call_local",
    "kiq",
    "defer",
    "enqueue",
    "expand_kwargs",
    "remote",
)

# The package and class of other tasks whose call only declares work. They have no distinctive method.
_DECLARING = (("airflow", "_TaskDecorator"), ("dagster", "OpDefinition"), ("dask", "Delayed"))


def reject_task(function: Any, decorator: str) -> None:
    """Rejects a task object, a route or a `schedule` job, whose framework would bypass the lock."""
    # `wrapped_by` compares objects, which Dask's tasks do not allow.
    if _is_task(function) or any(map(_is_task, wrapped_by(function))):
        raise invalid(
            "function",
            "is already a task, so workers would call the function without this lock. Put "
            f"`{decorator}` below the decorator that creates the task",
        )
    registration = registration_of(wrapped_by(function))
    if registration == "route":
        raise invalid(
            "function",
            "is already a route, so requests would call the function without this lock. Put "
            f"`{decorator}` below the route's decorator",
        )
    if registration == "schedule":
        raise invalid(
            "function",
            "is already a job of the `schedule` package, so the scheduler would call the function "
            f"without this lock. Put `{decorator}` below `@repeat`",
        )


def _is_task(link: Any) -> bool:
    # Workers import a plain function by name, as RQ does, and so get the locked version.
    if isinstance(link, FunctionType):
        return False
    # Celery's proxy reports the task's class only through `__class__`.
    kind = link.__class__
    names = ((str(base.__module__).partition(".")[0], base.__name__) for base in kind.__mro__)
    has_method = any(callable(getattr(kind, name, None)) for name in _SENDING)
    return has_method or any(name in _DECLARING for name in names)


def calls_as(function: Any, *predicates: Callable[[Any], bool]) -> bool:
    """Returns whether a predicate matches `function` or the `__call__` method of its class."""
    call = inspect.getattr_static(function.__class__, "__call__", None)
    return any(matches(function) or matches(call) for matches in predicates)
