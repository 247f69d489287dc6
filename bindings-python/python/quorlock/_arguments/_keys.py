"""Builds a lock name from a call's arguments, for the `key` of `locked` and of queue adapters.

Equal calls must produce the same name in every process, or they would not exclude each other. Values
such as sets and default `repr` strings are therefore rejected. So are missing values such as
`None`, which would make unrelated calls share one lock.
"""

import contextlib
import difflib
import inspect
import re
import string
from collections.abc import Callable, Iterator, Sequence
from types import MethodType
from typing import Any

from quorlock._arguments._mistakes import warn_of_placeholder, warn_of_shifted_arguments
from quorlock._arguments._signature import signature_of
from quorlock._arguments._wrappers import inserted_by
from quorlock.errors import InvalidArgumentError, excerpt, invalid

__all__: list[str] = []

_BYTES = "is bytes, which would produce a different key than the same string. Decode it"
_SET = "is a set, whose order differs between processes. Build a string from its sorted() items"

# Quoted strings are user data, so the patterns skip them.
_QUOTED = r"""'[^']*'|"[^"]*\""""
_BEFORE = rf"""^(?:{_QUOTED}|[^'"])*?"""
_WITHIN = rf"""(?:{_QUOTED}|<[^<>]*>|[^{{}}<>'"])*"""

# Matches a set: two or more items in braces. A dict contains ": ", and a Redis hash tag has no ", ".
_ITEMS = rf"""(?=['"(<\d-]|[\w.]+\()(?!{_WITHIN}: )(?={_WITHIN}, ){_WITHIN}}}"""

# Patterns for strings that are unsuitable as a key, even if the value is nested inside another value.
_UNSTABLE = (
    (
        re.compile(r" at 0x[0-9a-fA-F]+[>;]"),
        "contains an object's address in memory, which differs between processes. Use an attribute "
        "that identifies the object, such as its id",
    ),
    (re.compile(rf"{_BEFORE}(?:frozenset\(\{{|\{{{_ITEMS})"), _SET),
    (re.compile(rf"""{_BEFORE}(?<!\w)b['"]"""), _BYTES),
)

# The string forms of missing values, also in NumPy and pandas.
_MISSING = frozenset({"", "None", "nan", "NaN", "NaT", "<NA>"})

# Matches objects that have no ID yet, such as an unsaved Django model: "Order object (None)".
_WITHOUT_ID = re.compile(r"\(None\)$|(?<![\w=])None$")

# Matches a formatted `None`, but not words such as "Nonesuch" or "None of these".
_NONE_WITHIN = re.compile(r"None(?! ?[a-z])")

# Matches the end of "report:{tenant}", even with a mistake inside. A hash tag usually starts a name.
_LAST_PLACEHOLDER = re.compile(r"[^{]\{[^{}]*\}?$")

_POSITIONAL = (inspect.Parameter.POSITIONAL_ONLY, inspect.Parameter.POSITIONAL_OR_KEYWORD)


class Template:
    """A key as a `str.format` template over the arguments of `function`."""

    def __init__(self, template: str, function: Callable[..., Any]) -> None:
        self._template = template
        self._names = _names(template)
        self._function = function
        self._readings = list(_signatures(function))
        self._signatures = [signature for signature, _ in self._readings]
        parameters = {name for signature in self._signatures for name in signature.parameters}
        warn_of_placeholder(template, parameters.difference(self._names))
        inner = self._signatures[-1] if self._signatures else None
        if inner is None or _catches_any(inner):
            # Only a call can show the parameter names. Django tests decorators on such a placeholder.
            return
        for name in self._names:
            if not any(name in signature.parameters for signature in self._signatures):
                raise invalid(
                    "key", f"uses {excerpt(name)!r}, which is not a parameter of the function"
                )

    def __call__(self, args: tuple[Any, ...], kwargs: dict[str, Any]) -> str:
        """Returns the lock name for a call with these arguments."""
        arguments = self._arguments(args, kwargs)
        return _Formatter().vformat(self._template, (), arguments)

    def _arguments(self, args: tuple[Any, ...], kwargs: dict[str, Any]) -> dict[str, Any]:
        """Returns the arguments by name, using the first signature that provides all needed names."""
        error: TypeError | None = None
        for signature, is_aligned in self._readings:
            try:
                bound = signature.bind(*args, **kwargs)
            except TypeError as unbound:
                error = error or unbound
                continue
            bound.apply_defaults()
            arguments = {**kwargs, **bound.arguments}
            for name, parameter in signature.parameters.items():
                if parameter.kind is inspect.Parameter.VAR_KEYWORD and name in bound.arguments:
                    # Sort, so that the order of keyword arguments does not change the key.
                    arguments[name] = dict(sorted(bound.arguments[name].items()))
            if all(name in arguments for name in self._names):
                if not is_aligned and _reads_position(signature, set(self._names) - set(kwargs)):
                    warn_of_shifted_arguments(self._template, self._function)
                return arguments
        if error is not None:
            raise error
        missing = next((name for name in self._names if name not in kwargs), None)
        if missing is None:
            return kwargs
        raise invalid(
            "key", f"uses {excerpt(missing)!r}, which this call must pass as a keyword argument"
        )


def placeholders_of(text: str) -> list[str]:
    """Returns the argument names in the braces of `text`, which need not be a valid template."""
    return re.findall(r"\{(\w*)[.\[!:}]", text.replace("{{", ""))


def names_parameter(text: str, function: Callable[..., Any]) -> bool:
    """Returns whether `text` has a placeholder that is meant for a parameter of `function`.

    That includes a position, a near miss such as `{tenant}` for `tenant_id`, and any braces at the end.
    """
    parameters = {name for signature, _ in _signatures(function) for name in signature.parameters}
    names = placeholders_of(text)
    if not parameters.isdisjoint(names):
        return True
    parameters -= {"self", "cls"}
    if parameters and _LAST_PLACEHOLDER.search(text):
        return True
    parameters -= {"args", "kwargs"}
    return any(_resembles(name, parameter) for name in names for parameter in parameters)


def _resembles(placeholder: str, parameter: str) -> bool:
    first, second = (re.sub(r"_(?:id|name)$|_", "", each).lower() for each in (placeholder, parameter))
    return placeholder in ("", "0") or difflib.SequenceMatcher(None, first, second).ratio() >= 0.8


def call_key_function(key: Callable[..., Any], args: tuple[Any, ...], kwargs: dict[str, Any]) -> Any:
    """Calls a key function, and returns its lock or validated name."""
    name = key(*args, **kwargs)
    if isinstance(name, str):
        if _NONE_WITHIN.search(name):
            raise invalid(
                "key",
                f"is {excerpt(name)!r}, which contains None. All calls with a missing value would "
                "share one lock. If that is intended, make the key function return a lock, such as "
                "client.mutex(name)",
            )
        _reject_unstable("key", name)
    return name


class _Formatter(string.Formatter):
    """Formats like `str.format`, but rejects values that are missing or differ between processes."""

    _field = ""

    def get_field(self, field_name: str, args: Any, kwargs: Any) -> Any:
        self._field = field_name
        return super().get_field(field_name, args, kwargs)

    def convert_field(self, value: Any, conversion: Any) -> Any:
        if isinstance(value, str):
            if not value:
                raise _missing(self._field, "empty")
            return super().convert_field(value, conversion)
        if _is_none(value):
            raise _missing(self._field, repr(value))
        if isinstance(value, (set, frozenset)):
            raise invalid(self._field, _SET)
        if isinstance(value, (bytes, bytearray, memoryview)):
            raise invalid(self._field, _BYTES)
        text = str(value)
        if text in _MISSING:
            raise _missing(self._field, text or "empty")
        if _WITHOUT_ID.search(text):
            raise _missing(self._field, f"an object without an ID, {excerpt(text)!r}")
        shown = super().convert_field(value, conversion)
        # Check before the format spec is applied, because it may truncate the string.
        _reject_unstable(self._field, shown if isinstance(shown, str) else text)
        return shown


def _is_none(value: Any) -> bool:
    """Returns whether `value` is `None`, or a non-empty list or tuple of only `None`."""
    if value.__class__ in (list, tuple):
        return len(value) > 0 and all(_is_none(item) for item in value)
    return value is None


def _missing(field: str, what: str) -> InvalidArgumentError:
    return invalid(field, f"is {what}, so all calls without this value would share one lock")


def _reject_unstable(field: str, text: str) -> None:
    for pattern, why in _UNSTABLE:
        if pattern.search(text):
            raise invalid(field, why)


def _names(template: str) -> list[str]:
    """Validates a template, and returns the argument names that it uses."""
    try:
        fields = [parsed[1:] for parsed in string.Formatter().parse(template)]
    except ValueError as error:
        raise invalid("key", f"is not a valid format template: {error}") from None
    if any(conversion not in (None, "", "a", "r", "s") for _, _, conversion in fields):
        raise invalid("key", "has a conversion other than !a, !r and !s")
    names = (name for name, _, _ in fields if name is not None)
    found = [name.split(".")[0].split("[")[0] for name in names]
    if any(not name or name.isdigit() for name in found):
        raise invalid("key", "must name arguments by name, not by position")
    return found


def _signatures(function: Any) -> Iterator[tuple[inspect.Signature, bool]]:
    """Yields the signatures of `function` and of the functions that it wraps, outermost first.

    The flag is false if a decorator may pass arguments at other positions.
    """
    links = wrapped_by(function)
    gets_self, inserted = False, 0
    # How many arguments precede the caller's arguments, or `None` if that is unknown.
    shift: int | None = 0
    is_inside_method = False
    for link, is_followed in [*((link, False) for link in links), (links[-1], True)]:
        # Functions that are written in C may have no signature.
        with contextlib.suppress(TypeError, ValueError):
            signature = signature_of(link, follow_wrapped=is_followed)
            is_method = type(link) is MethodType
            found = _inside_method(signature, inserted) if gets_self and not is_method else [signature]
            # A wrapper that names a positional argument may consume it, which shifts the other ones.
            gets_self = (gets_self or is_method) and not _has_positional(found[0])
            is_inside_method |= is_method
            # Most decorators keep the positions, which is only ambiguous if `self` comes first.
            count = inserted_by(link) if is_inside_method else inserted_by(link) or 0
            gets_self = gets_self and count is not None
            inserted = inserted + (count or 0) if gets_self else 0
            for each in found:
                yield each, is_method or shift == len(signature.parameters) - len(each.parameters)
            shift = 1 if is_method else shift
            shift = None if shift is None or count is None else shift + count


def _inside_method(signature: inspect.Signature, inserted: int) -> list[inspect.Signature]:
    """Returns the possible signatures of a function that a bound method wraps, most likely first.

    Such a function is not bound, so it receives `self` and the `inserted` arguments of its decorators
    before the caller's arguments. `inserted` is negative if the decorators drop arguments.
    """
    if inserted < 0 or not _has_positional(signature):
        return [signature]
    parameters = list(signature.parameters.values())
    filled = sum(parameter.kind in _POSITIONAL for parameter in parameters[: inserted + 1])
    return [signature.replace(parameters=parameters[filled:]), signature]


def _reads_position(signature: inspect.Signature, names: set[str]) -> bool:
    return any(signature.parameters[name].kind in _POSITIONAL for name in names)


def _has_positional(signature: inspect.Signature) -> bool:
    return any(parameter.kind in _POSITIONAL for parameter in signature.parameters.values())


def wrapped_by(function: Any) -> Sequence[Any]:
    """Returns `function` and its chain of `__wrapped__` functions."""
    chain = [function]
    while (inner := getattr(chain[-1], "__wrapped__", None)) is not None and inner not in chain:
        chain.append(inner)
    return chain


def _catches_any(signature: inspect.Signature) -> bool:
    kinds = {parameter.kind for parameter in signature.parameters.values()}
    return inspect.Parameter.VAR_KEYWORD in kinds
