"""Who hears what the engine tells beside the results of calls: losses and events.

The compiled module names a guard or a client by a number; here the number finds the object. Only
weakly: a callback that knows its own guard or client keeps neither alive.
"""

from __future__ import annotations

import itertools
import logging
import traceback
from asyncio import CancelledError
from typing import TYPE_CHECKING, Any, Protocol, TypeAlias
from weakref import WeakValueDictionary

from quorlock._quorlock import NativeAsked, NativeClient
from quorlock.credentials import Asker
from quorlock.options import check_names
from quorlock.reports import Event

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from quorlock.credentials import AsyncCredentialsProvider
    from quorlock.options import ClientOptions, Span

logger = logging.getLogger("quorlock")

# Levels below which the engine does not even tell of an event.
_EVERYTHING = 0
_DEBUG = logging.DEBUG
_INFO = logging.INFO


# The fields of an event, its log level, and its log message.
EventParts: TypeAlias = tuple[dict[str, Any], int, str]


class Listener(Protocol):
    """Hears what is told under its key."""

    def hear(self, told: Any) -> None:
        """What was told: a reason of loss, or the parts of an event."""


_keys = itertools.count(1)
_listeners: WeakValueDictionary[int, Listener] = WeakValueDictionary()


def enlist(listener: Listener) -> int:
    """A key under which ``listener`` hears, as long as somebody else keeps it."""
    key = next(_keys)
    _listeners[key] = listener
    return key


def tell(rest: Iterable[tuple[str, int, Any]]) -> None:
    """Tells each listener what a drain left over."""
    for kind, key, told in rest:
        if kind == "dropped":
            logger.warning("%d events were dropped: they came faster than they were heard", told)
            continue
        listener = _listeners.get(key)
        if listener is None:
            continue
        try:
            listener.hear(told)
        except Exception:
            # Where logging itself raises, as with a faulty filter, the others are to hear all the same.
            traceback.print_exc()


def called_back(callback: Callable[[Any], object], argument: object) -> None:
    """Calls a callback of the user; what it raises is logged, for it has no caller to raise to."""
    try:
        callback(argument)
    except (Exception, CancelledError, SystemExit):
        logger.exception("a callback raised")


class Reporter:
    """Logs the events of one client and passes them to its ``on_event``; asks for its credentials."""

    def __init__(
        self,
        on_event: Callable[[Event], object] | None,
        credentials: AsyncCredentialsProvider | None,
    ) -> None:
        self.on_event = on_event
        # The kinds of events that are not logged.
        self.unlogged: frozenset[str] = frozenset()
        self._asker = None if credentials is None else Asker(credentials)
        # The client's `ttl` option. Queue adapters wait this long for a dead worker's lease.
        self.ttl: Span | None = None
        self.key = enlist(self)
        self.level_min = _INFO if on_event is None else _EVERYTHING

    def client(
        self, nodes: Iterable[str], options: ClientOptions, silence_max: Span | None
    ) -> NativeClient:
        """The engine's client, whose events are heard here."""
        check_names(options, has_loop=silence_max is not None)
        self.ttl = options.get("ttl")
        return NativeClient(nodes, dict(options), self.key, self.level_min, silence_max, self.asks)

    @property
    def asks(self) -> bool:
        """Whether connections get their credentials from a function."""
        return self._asker is not None

    def follow(self, native: NativeClient) -> None:
        """Follows the logger's level, which may be set long after the client was made."""
        if self.on_event is None:
            wanted = _DEBUG if logger.isEnabledFor(_DEBUG) else _INFO
            if wanted != self.level_min:
                self.level_min = wanted
                native.listen(wanted)

    def hear(self, told: EventParts | NativeAsked) -> None:
        """Logs an event and passes it on, or asks for credentials."""
        if isinstance(told, NativeAsked):
            if self._asker is not None:
                self._asker.answer(told)
            return
        fields, level, message = told
        event = Event._from_native(fields)
        if event.kind not in self.unlogged and logger.isEnabledFor(level):
            about = {"quorlock_event": event.kind, "quorlock_resource": event.resource}
            logger.log(level, "%s", message, extra=about)
        if self.on_event is not None:
            called_back(self.on_event, event)
