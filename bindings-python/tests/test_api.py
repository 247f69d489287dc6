"""The public API: the same for both clients, and as it was written down."""

from __future__ import annotations

import importlib
import inspect
from annotationlib import Format
from pathlib import Path
from typing import TYPE_CHECKING, Any, ForwardRef, get_type_hints, is_typeddict

import pytest
import quorlock
from quorlock import (
    AsyncClient,
    AsyncElection,
    AsyncGuard,
    AsyncLock,
    AsyncLostEvent,
    AsyncModeLock,
    AsyncMulti,
    AsyncMutex,
    AsyncOnce,
    AsyncRate,
    AsyncRwLock,
    AsyncSemaphore,
    Client,
    Election,
    Guard,
    Lock,
    LostEvent,
    ModeLock,
    Multi,
    Mutex,
    Once,
    Rate,
    RwLock,
    Semaphore,
)

if TYPE_CHECKING:
    from types import ModuleType

SNAPSHOT = Path(__file__).with_name("api.txt")
# What programs make themselves.
MADE = {"AsyncClient", "Client", "Credentials"}
MODULES = [
    "quorlock.compat.redis",
    "quorlock.compat.valkey",
    "quorlock.integrations.arq",
    "quorlock.integrations.celery",
    "quorlock.integrations.dramatiq",
    "quorlock.integrations.rq",
    "quorlock.opentelemetry",
    "quorlock.prometheus",
]
PAIRS = [
    (Client, AsyncClient),
    (Lock, AsyncLock),
    (Mutex, AsyncMutex),
    (Multi, AsyncMulti),
    (Semaphore, AsyncSemaphore),
    (RwLock, AsyncRwLock),
    (ModeLock, AsyncModeLock),
    (Once, AsyncOnce),
    (Rate, AsyncRate),
    (Election, AsyncElection),
    (Guard, AsyncGuard),
    (LostEvent, AsyncLostEvent),
]
# What only makes sense for one of them.
OWN = {"allow_on_loop", "host_silence_max", "threads"}


def public(kind: type) -> dict[str, Any]:
    names = (name for name in dir(kind) if not name.startswith("_") or name == "__init__")
    return {name: inspect.getattr_static(kind, name) for name in names}


def shape(member: Any) -> Any:
    """What a caller can see of a member, without whether it is awaited."""
    if isinstance(member, property):
        return "property"
    function = getattr(member, "__func__", member)
    if not inspect.isfunction(function):
        return type(member).__name__
    return [
        (parameter.name, parameter.kind, parameter.default)
        for parameter in inspect.signature(function).parameters.values()
        if parameter.name not in OWN
    ]


@pytest.mark.parametrize(("blocking", "on_loop"), PAIRS)
def test_both_clients_are_the_same(blocking: type, on_loop: type) -> None:
    ours, theirs = public(blocking), public(on_loop)
    assert set(ours) == set(theirs)
    for name, member in ours.items():
        if name != "__init__" or blocking is Client:
            assert shape(member) == shape(theirs[name]), name


def described() -> str:
    lines = []
    for name in sorted(quorlock.__all__):
        thing = getattr(quorlock, name)
        if inspect.isclass(thing):
            lines += _class(name, thing)
        else:
            lines.append(f"{name}: {type(thing).__name__}")
    for module in map(importlib.import_module, MODULES):
        lines.append(f"module {module.__name__}")
        things = {name: getattr(module, name) for name in sorted(module.__all__)}
        for name, thing in things.items():
            if not inspect.isclass(thing):
                lines.append(f"    {_described(name, module)}")
        for name, thing in things.items():
            if inspect.isclass(thing):
                lines += _class(f"{module.__name__}.{name}", thing)
    return "\n".join(lines) + "\n"


def _class(name: str, thing: type) -> list[str]:
    bases = ", ".join(base.__name__ for base in thing.__bases__ if base is not object)
    ours = [base for base in thing.__mro__ if base.__module__.startswith("quorlock")]
    own = {member for base in ours for member in (*vars(base), *inspect.get_annotations(base))}
    is_made = name in MADE or thing.__module__ in MODULES
    said = {"__enter__", "__aenter__", *(["__init__"] if is_made else [])}
    members = [member for member in sorted(own) if not member.startswith("_") or member in said]
    return [f"class {name}({bases})", *(f"    {_described(member, thing)}" for member in members)]


def _signature(function: Any) -> inspect.Signature:
    """Returns the signature with its annotations as they are written in the source."""
    signature = inspect.signature(function, annotation_format=Format.STRING)
    # The `__init__` of a dataclass has no source.
    is_generated = function.__code__.co_filename == "<string>"
    return signature.replace(return_annotation=None) if is_generated else signature


def _described(name: str, kind: type | ModuleType) -> str:
    member = inspect.getattr_static(kind, name, None)
    as_written = Format.VALUE if is_typeddict(kind) else Format.STRING
    annotation = inspect.get_annotations(kind, format=as_written).get(name)
    if isinstance(annotation, ForwardRef):
        # Its repr differs between Python versions.
        annotation = f"ForwardRef({annotation.__forward_arg__!r}, module={kind.__module__!r})"
    if isinstance(member, property):
        returned = _signature(member.fget).return_annotation if member.fget else "?"
        return f"{name}: {returned}"
    function = getattr(member, "__func__", member)
    if inspect.isfunction(function):
        call = "async def" if inspect.iscoroutinefunction(function) else "def"
        return f"{call} {name}{_signature(function)}"
    return f"{name}: {annotation or type(member).__name__}"


def test_the_api_is_as_written_down() -> None:
    # To renew it after a wanted change: python tests/test_api.py
    assert described() == SNAPSHOT.read_text()


@pytest.mark.parametrize("path", ["quorlock", *MODULES])
def test_type_hints_of_public_functions_can_be_resolved(path: str) -> None:
    module = importlib.import_module(path)
    members = {name: getattr(module, name) for name in module.__all__}
    for name, kind in list(members.items()):
        if inspect.isclass(kind):
            is_made = name in MADE or kind.__module__ in MODULES
            own = {key: value for key, value in public(kind).items() if is_made or key != "__init__"}
            members |= {f"{name}.{key}": value for key, value in own.items()}
    resolved, failed = 0, []
    for name, member in members.items():
        function = member.fget if isinstance(member, property) else getattr(member, "__func__", member)
        if inspect.isfunction(function) and function.__module__.startswith("quorlock"):
            try:
                get_type_hints(function)
                resolved += 1
            except NameError as error:
                failed.append(f"{name}: {error}")
    assert failed == []
    assert resolved > 0


@pytest.mark.parametrize("name", ["celery.LockedTask", "dramatiq.NotLockedError"])
def test_stored_classes_have_their_public_module(name: str) -> None:
    module, _, kind = f"quorlock.integrations.{name}".rpartition(".")
    assert getattr(importlib.import_module(module), kind).__module__ == module


def test_everything_public_says_what_it_does() -> None:
    for name in quorlock.__all__:
        thing = getattr(quorlock, name)
        if not inspect.isclass(thing):
            continue
        assert thing.__doc__, name
        for member, value in vars(thing).items():
            is_said = not inspect.isfunction(value) and not isinstance(value, property)
            assert is_said or member.startswith("_") or value.__doc__, f"{name}.{member}"


if __name__ == "__main__":
    SNAPSHOT.write_text(described())
