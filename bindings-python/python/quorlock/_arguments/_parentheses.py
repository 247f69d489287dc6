"""Reports a decorator factory that is applied without parentheses."""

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
