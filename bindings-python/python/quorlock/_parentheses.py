"""Reports a decorator factory or class factory that is used without parentheses."""

from __future__ import annotations

import functools
from collections.abc import Callable
from typing import Any, TypeVar, cast

__all__: list[str] = []

_Method = TypeVar("_Method", bound=Callable[..., Any])


def requires_parentheses(method: _Method) -> _Method:
    """Makes the keyword-only `method` raise a clear `TypeError` if it is passed a function."""
    name = method.__name__

    @functools.wraps(method)
    def checked(self: object, /, *args: Any, **options: Any) -> Any:
        if args and callable(args[0]):
            raise TypeError(f"{name}() does not take a function. Add parentheses: @lock.{name}()")
        return method(self, *args, **options)

    return cast("_Method", checked)


def rejects_use_as_base(factory: _Method) -> _Method:
    """Makes a class factory raise a clear `TypeError` if it is used as a base class without a call."""
    return cast("_Method", _BaseFactory(factory))


class _BaseFactory:
    """Wraps a class factory. A plain function would only fail with "metaclass conflict"."""

    def __init__(self, factory: Callable[..., Any]) -> None:
        self._factory = factory
        functools.update_wrapper(self, factory)

    def __call__(self, *args: Any, **options: Any) -> Any:
        return self._factory(*args, **options)

    def __getattr__(self, name: str) -> Any:
        # Python looks up this attribute on every base that is not a class.
        if name == "__mro_entries__":
            factory = self._factory.__name__
            raise TypeError(f"{factory} is not a base class. Call it: base={factory}(client)")
        raise AttributeError(name)

    def __reduce__(self) -> str:
        # Pickle and copy by name, like a function.
        return self._factory.__qualname__
