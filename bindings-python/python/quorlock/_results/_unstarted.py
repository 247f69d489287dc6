"""Detects results whose code has not run, for callers that must not report such code as finished."""

from __future__ import annotations

import contextlib
import functools
import inspect
from types import AsyncGeneratorType, CoroutineType, FunctionType, GeneratorType
from typing import Any

from quorlock._results._deferred_results import parts_of
from quorlock._results._iterators import LAZY, WRAPPERS, reads_lazy_source
from quorlock.errors import invalid

__all__: list[str] = []

_DEFERRING = (AsyncGeneratorType, functools.partial, contextlib._GeneratorContextManagerBase)


async def awaited(result: Any) -> Any:
    """Awaits `result` if it is awaitable, and then any coroutine that it returns without awaiting."""
    if inspect.isawaitable(result):
        result = await result
    while type(result) is CoroutineType and _is_unstarted(result):
        result = await result
    return result


def reject_unstarted(field: str, result: object, advice: str) -> None:
    """Raises `InvalidArgumentError` if the function `field` has returned code that has not run."""
    unstarted = [part for part in parts_of(result) if _is_unstarted(part)]
    for part in unstarted:
        if type(part) is CoroutineType:
            part.close()
    if unstarted:
        kind = type(unstarted[0]).__name__
        raise invalid(field, f"returned an object of type {kind} that has not run, {advice}")


def _is_unstarted(part: Any) -> bool:
    # `isinstance` would evaluate lazy proxies and accept mocks.
    kind = type(part)
    if kind is CoroutineType:
        return inspect.getcoroutinestate(part) == inspect.CORO_CREATED
    if kind is GeneratorType:
        return inspect.getgeneratorstate(part) == inspect.GEN_CREATED
    if kind is FunctionType:
        return inspect.iscoroutinefunction(part) or inspect.isgeneratorfunction(part)
    if issubclass(kind, WRAPPERS):
        return reads_lazy_source(part)
    # An Observable of ReactiveX runs when it is subscribed to, unless it is a Subject.
    is_observable = hasattr(kind, "_subscribe_core") and not hasattr(kind, "on_next")
    return is_observable or issubclass(kind, (*LAZY, *_DEFERRING))
