"""Detects results whose code has not run, for callers that must not report such code as finished."""

from __future__ import annotations

import contextlib
import functools
import inspect
from types import AsyncGeneratorType, CoroutineType, FunctionType, GeneratorType
from typing import Any, cast

from quorlock._results._deferred_results import parts_of
from quorlock._results._iterators import LAZY, WRAPPERS, reads_lazy_source
from quorlock.errors import invalid

__all__: list[str] = []

_DEFERRING = (*LAZY, AsyncGeneratorType, contextlib._GeneratorContextManagerBase)


async def awaited(result: Any) -> Any:
    """Awaits `result` if it is awaitable, and then any coroutine that it returns without awaiting."""
    must_await = inspect.isawaitable(result)
    while must_await:
        result = await result
        must_await = _is_new_coroutine(result)
    return result


def reject_unstarted(field: str, result: object, advice: str) -> None:
    """Raises `InvalidArgumentError` if the function `field` has returned code that may not have run."""
    _reject(field, _unstarted_parts(result), advice)


def reject_certainly_unstarted(field: str, result: object, advice: str) -> str | None:
    """Like `reject_unstarted`, but returns the type name of a value that may follow finished work.

    For example, a function can cancel a job that was sent, and a `map` can read finished results.
    """
    parts = _unstarted_parts(result)
    _reject(field, list(filter(_is_certainly_unstarted, parts)), advice)
    return type(parts[0]).__name__ if parts else None


def _unstarted_parts(result: object) -> list[object]:
    # A function inside a container can be the data of a job that was sent.
    return [result] if _is_deferred_call(result) else list(filter(_is_unstarted, parts_of(result)))


def _reject(field: str, unstarted: list[object], advice: str) -> None:
    for coroutine in filter(_is_new_coroutine, unstarted):
        cast("Any", coroutine).close()
    if unstarted:
        kind = type(unstarted[0]).__name__
        raise invalid(field, f"returned an object of type {kind} that has not run, {advice}")


def _is_certainly_unstarted(part: Any) -> bool:
    kind: type[Any] = type(cast("object", part))
    if issubclass(kind, contextlib._GeneratorContextManagerBase):
        return _is_certainly_unstarted(part.gen)
    if issubclass(kind, WRAPPERS):
        return reads_lazy_source(part, _is_certainly_unstarted)
    if kind is AsyncGeneratorType:
        # Python reports a suspended asynchronous generator since version 3.12.
        return part.ag_frame is not None and not getattr(part, "ag_suspended", False)
    return kind in (GeneratorType, CoroutineType) and _is_unstarted(part)


def _is_deferred_call(value: object) -> bool:
    if type(value) is FunctionType:
        return inspect.iscoroutinefunction(value) or inspect.isgeneratorfunction(value)
    return type(value) is functools.partial


def _is_new_coroutine(value: object) -> bool:
    is_coroutine = type(value) is CoroutineType
    return is_coroutine and inspect.getcoroutinestate(cast("Any", value)) == inspect.CORO_CREATED


def _is_unstarted(part: object) -> bool:
    # `isinstance` would evaluate lazy proxies and accept mocks.
    kind = type(part)
    # An Observable of ReactiveX runs when it is subscribed to, unless it is a Subject.
    if hasattr(kind, "_subscribe_core"):
        return not hasattr(kind, "on_next")
    if kind is GeneratorType:
        return inspect.getgeneratorstate(cast("Any", part)) == inspect.GEN_CREATED
    if issubclass(kind, WRAPPERS):
        return reads_lazy_source(part)
    return issubclass(kind, _DEFERRING) or _is_new_coroutine(part)
