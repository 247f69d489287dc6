"""Lets an async method start its work when it is called, before it is awaited."""

from __future__ import annotations

import functools
from types import FunctionType, MethodType
from typing import TYPE_CHECKING, Any, TypeVar, cast

if TYPE_CHECKING:
    from collections.abc import Callable, Coroutine

__all__: list[str] = []

_F = TypeVar("_F", bound="Callable[..., Any]")


def started_by(start: Callable[..., Coroutine[Any, Any, Any]]) -> Callable[[_F], _F]:
    """Returns a decorator that makes calls of an async method go to the plain function `start`."""

    def decorate(method: _F) -> _F:
        return cast("_F", _EagerMethod(method, start))

    return decorate


class _EagerMethod:
    """Passes for the async method, so that `inspect` and mocks still see a coroutine function.

    `inspect.markcoroutinefunction` would be enough, but it needs Python 3.12.
    """

    def __init__(self, method: Callable[..., Any], start: Callable[..., Any]) -> None:
        self._method, self._start = method, start
        functools.update_wrapper(self, method)

    def __call__(self, *args: Any, **kwargs: Any) -> Any:
        return self._start(*args, **kwargs)

    def __get__(self, instance: object, owner: type | None = None) -> Any:
        return self if instance is None else MethodType(self, instance)

    def __getattribute__(self, name: str) -> Any:
        return FunctionType if name == "__class__" else super().__getattribute__(name)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._method, name)
