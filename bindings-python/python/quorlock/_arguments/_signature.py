"""Reads the signature of a user's function without evaluating its annotations.

Python evaluates annotations on first access, which `inspect.signature` triggers in every
`annotation_format`. That raises `NameError` if an annotation names a class that is not defined yet,
and can raise other errors or run imports.
"""

import inspect
from annotationlib import Format
from functools import partial
from types import FunctionType, MethodType
from typing import Any

__all__: list[str] = []


def signature_of(function: Any, *, follow_wrapped: bool = True) -> inspect.Signature:
    """Returns the signature of `function`. Do not rely on the annotations in it."""
    return inspect.signature(
        _without_annotations(function, follow_wrapped),
        follow_wrapped=follow_wrapped,
        # For callables that could not be copied: undefined names do not raise in this format.
        annotation_format=Format.FORWARDREF,
    )


def _without_annotations(function: Any, follow_wrapped: bool) -> Any:
    """Returns a callable with the same parameters and no annotations, or else `function` itself."""
    if follow_wrapped:
        function = inspect.unwrap(
            function, stop=lambda link: hasattr(link, "__signature__") or type(link) is MethodType
        )
    if type(function) is MethodType:
        return MethodType(_without_annotations(function.__func__, follow_wrapped), function.__self__)
    if hasattr(function, "__signature__"):
        return function
    if type(function) is FunctionType:
        copy = FunctionType(function.__code__, {}, None, function.__defaults__, function.__closure__)
        copy.__kwdefaults__ = function.__kwdefaults__
        copy.__dict__.update(function.__dict__)
        return copy
    if isinstance(function, partial):
        inner = _without_annotations(function.func, follow_wrapped)
        return partial(inner, *function.args, **function.keywords)
    kind: type[Any] = function.__class__
    call = inspect.getattr_static(kind, "__call__", None)
    # `inspect` reads the code of an object that imitates a function, not its `__call__`.
    if type(call) is FunctionType and not hasattr(function, "__code__"):
        return MethodType(_without_annotations(call, follow_wrapped), function)
    return function
