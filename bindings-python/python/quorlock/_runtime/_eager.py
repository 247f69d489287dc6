"""Lets an async method start its work when it is called, before it is awaited."""

import functools
import inspect
from collections.abc import Callable, Coroutine
from typing import Any, TypeVar, cast

__all__: list[str] = []

_F = TypeVar("_F", bound="Callable[..., Any]")


def started_by(start: Callable[..., Coroutine[Any, Any, Any]]) -> Callable[[_F], _F]:
    """Returns a decorator that makes calls of an async method go to the plain function `start`."""

    def decorate(method: _F) -> _F:
        @functools.wraps(method)
        def call(*args: Any, **kwargs: Any) -> Any:
            return start(*args, **kwargs)

        # `inspect` and mocks must still see a coroutine function.
        return cast("_F", inspect.markcoroutinefunction(call))

    return decorate
