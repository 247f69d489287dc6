"""The name to lock, made of a call's arguments: the same in each process, or refused."""

from __future__ import annotations

import contextlib
import inspect
import re
import string
from typing import TYPE_CHECKING, Any

from quorlock._signature import signature_of
from quorlock.errors import invalid

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence

    from quorlock.errors import InvalidArgumentError

__all__: list[str] = []

_BYTES = "is bytes, and would be another key than the same text: decode it"
_SET = "is a set, whose order differs from process to process: use text made of its sorted() items"

# What is quoted is somebody's own text, and looked at by no pattern.
_QUOTED = r"""'[^']*'|"[^"]*\""""
_BEFORE = rf"""^(?:{_QUOTED}|[^'"])*?"""
_WITHIN = rf"""(?:{_QUOTED}|<[^<>]*>|[^{{}}<>'"])*"""

# Two items or more in braces. A dict, which keeps its order, shows ": " there; a hash tag is one word.
_ITEMS = rf"""(?=['"(<\d-]|[\w.]+\()(?!{_WITHIN}: )(?={_WITHIN}, ){_WITHIN}}}"""

# Text that Python makes of what has no text of its own, also deep inside other values.
_UNSTABLE = (
    (
        re.compile(r" at 0x[0-9a-fA-F]+[>;]"),
        "has no text of its own but its address in memory, which differs from process to process: "
        "name an attribute that tells it from others, such as an id",
    ),
    (re.compile(rf"{_BEFORE}(?:frozenset\(\{{|\{{{_ITEMS})"), _SET),
    (re.compile(rf"""{_BEFORE}(?<!\w)b['"]"""), _BYTES),
)

# What text becomes of a value that is not there: of None, and of its kin in numpy and pandas.
_MISSING = frozenset({"", "None", "nan", "NaN", "NaT", "<NA>"})

# How objects show that they have no number yet: "Order object (None)" is Django's before it is saved.
_NUMBERLESS = re.compile(r"\(None\)$|(?<![\w=])None$")

# "None" that a missing value has left in a text, but not a word such as "Nonesuch" or "None of these".
_NONE_WITHIN = re.compile(r"None(?! ?[a-z])")


class Template:
    """A key as a ``str.format`` template over the arguments of ``function``."""

    def __init__(self, template: str, function: Callable[..., Any]) -> None:
        self._template = template
        self._names = _names(template)
        self._signatures = list(_signatures(function))
        inner = self._signatures[-1] if self._signatures else None
        if inner is None or _catches_any(inner):
            # What it takes is only known from a call: so Django tries decorators on a stand-in.
            return
        for name in self._names:
            if not any(name in signature.parameters for signature in self._signatures):
                raise invalid("key", f"names {name!r}, which is no parameter of the function")

    def __call__(self, args: tuple[Any, ...], kwargs: dict[str, Any]) -> str:
        """The name for a call with these arguments."""
        arguments = self._arguments(args, kwargs)
        return _Formatter().vformat(self._template, (), arguments)

    def _arguments(self, args: tuple[Any, ...], kwargs: dict[str, Any]) -> dict[str, Any]:
        """The arguments by name: as the function itself takes them, or else one that it wraps."""
        error: TypeError | None = None
        for signature in self._signatures:
            try:
                bound = signature.bind(*args, **kwargs)
            except TypeError as unbound:
                error = error or unbound
                continue
            bound.apply_defaults()
            arguments = {**kwargs, **bound.arguments}
            for name, parameter in signature.parameters.items():
                if parameter.kind is inspect.Parameter.VAR_KEYWORD and name in bound.arguments:
                    # In the order of the call, equal calls would have different keys.
                    arguments[name] = dict(sorted(bound.arguments[name].items()))
            if all(name in arguments for name in self._names):
                return arguments
        if error is not None:
            raise error
        missing = next((name for name in self._names if name not in kwargs), None)
        if missing is None:
            return kwargs
        raise invalid("key", f"names {missing!r}, which this call does not give by its name")


def made(key: Callable[..., Any], args: tuple[Any, ...], kwargs: dict[str, Any]) -> Any:
    """What a callable makes of a call: a lock, or a name in which nothing is missing."""
    name = key(*args, **kwargs)
    if isinstance(name, str):
        if _NONE_WITHIN.search(name):
            raise invalid(
                "key",
                f"came as {name!r}: all calls without that value would have one and the same lock; "
                "where it is meant so, return a lock, as client.mutex(name)",
            )
        _refuse_unstable("key", name)
    return name


class _Formatter(string.Formatter):
    """As ``str.format``, but what the key names must be there, and have a text of its own."""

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
        if _NUMBERLESS.search(text):
            raise _missing(self._field, f"an object without a number, {text!r}")
        shown = super().convert_field(value, conversion)
        # Looked at whole: a format may cut off what gives it away.
        _refuse_unstable(self._field, shown if isinstance(shown, str) else text)
        return shown


def _is_none(value: Any) -> bool:
    """True for ``None``, and for a list or tuple of nothing else."""
    if value.__class__ in (list, tuple):
        return len(value) > 0 and all(_is_none(item) for item in value)
    return value is None


def _missing(field: str, what: str) -> InvalidArgumentError:
    return invalid(field, f"is {what}: all calls without it would have one and the same lock")


def _refuse_unstable(field: str, text: str) -> None:
    for pattern, why in _UNSTABLE:
        if pattern.search(text):
            raise invalid(field, why)


def _names(template: str) -> list[str]:
    """The arguments a template names."""
    try:
        fields = [parsed[1:] for parsed in string.Formatter().parse(template)]
    except ValueError as error:
        raise invalid("key", f"is no format template: {error}") from None
    if any(conversion not in (None, "", "a", "r", "s") for _, _, conversion in fields):
        raise invalid("key", "has a conversion other than !a, !r and !s")
    names = (name for name, _, _ in fields if name is not None)
    found = [name.split(".")[0].split("[")[0] for name in names]
    if any(not name or name.isdigit() for name in found):
        raise invalid("key", "must name arguments by name, not by position")
    return found


def _signatures(function: Any) -> Iterator[inspect.Signature]:
    """What ``function`` itself takes, then what each of those takes that it wraps."""
    links = wrapped_by(function)
    for link, is_followed in [*((link, False) for link in links), (links[-1], True)]:
        # What is written in C may be silent about it.
        with contextlib.suppress(TypeError, ValueError):
            yield signature_of(link, follow_wrapped=is_followed)


def wrapped_by(function: Any) -> Sequence[Any]:
    """``function``, what it wraps, what that wraps and so on."""
    chain = [function]
    while (inner := getattr(chain[-1], "__wrapped__", None)) is not None and inner not in chain:
        chain.append(inner)
    return chain


def _catches_any(signature: inspect.Signature) -> bool:
    kinds = {parameter.kind for parameter in signature.parameters.values()}
    return inspect.Parameter.VAR_KEYWORD in kinds
