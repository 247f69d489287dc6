"""The lock that a job's `key` option produces, and how it relates to a guard or a ticket."""

from collections.abc import Callable, Mapping, Sequence
from typing import Any, Literal, NamedTuple, TypeAlias
from urllib.parse import unquote

from quorlock._quorlock import NativeGuard
from quorlock.async_client import AsyncClient
from quorlock.async_lock import AsyncLock
from quorlock.async_once import AsyncOnce
from quorlock.async_semaphore import AsyncSemaphore
from quorlock.client import Client
from quorlock.lock import Lock
from quorlock.locked import Locking
from quorlock.once import Once
from quorlock.semaphore import Semaphore
from quorlock.ticket import Ticket

AnyClient: TypeAlias = Client | AsyncClient
Key: TypeAlias = Lock | Once | AsyncLock | AsyncOnce
KeyOfCall: TypeAlias = Callable[["Sequence[Any]", "Mapping[str, Any]"], Key]

_MODE_STRENGTH = {"read": 0, "upgradeable": 1, "write": 2}


def key_of(
    client: AnyClient, key: object, function: Callable[..., object], limit: int | None = None
) -> KeyOfCall:
    """Returns a function that maps the arguments of `function` to the lock for `key`.

    Raises:
        InvalidArgumentError: `key` is invalid for `function`.
    """
    kinds = (Lock, Once) if isinstance(client, Client) else (AsyncLock, AsyncOnce)
    lock_of = Locking(client, kinds, key, "wait", {}, limit=limit)._lock_of(function)
    return lambda args, kwargs: lock_of(tuple(args), dict(kwargs))


def name_of(key: str | Once | AsyncOnce) -> str:
    """Returns the name of the lock that a job is published with."""
    return key if isinstance(key, str) else key.name


class Extent(NamedTuple):
    """What a lock excludes. Locks of different families are independent, even with equal names."""

    family: Literal["mutex", "semaphore", "rwlock"]
    names: frozenset[str]
    strength: int = 0
    """Orders the modes of a read/write lock. A run-once lock is a mutex with strength 1."""

    @staticmethod
    def of_key(key: Key) -> Extent:
        if isinstance(key, (Once, AsyncOnce)):
            return Extent("mutex", frozenset([key.name]), 1)
        names = frozenset(key.names)
        if (mode := getattr(key, "mode", None)) is not None:
            return Extent("rwlock", names, _MODE_STRENGTH[mode])
        return Extent("semaphore" if isinstance(key, (Semaphore, AsyncSemaphore)) else "mutex", names)

    @staticmethod
    def of_guard(guard: NativeGuard) -> Extent:
        names = frozenset(guard.resources)
        if guard.mode is not None:
            return Extent("rwlock", names, _MODE_STRENGTH[guard.mode])
        return Extent("semaphore" if guard.slots else "mutex", names, int(guard.is_once))

    @staticmethod
    def of_ticket(ticket: Ticket) -> Extent:
        """Reads the kind of lock from the ticket's encoding. See docs/internals/wire-format.md."""
        names = frozenset([ticket.resource])
        match ticket.encode().split(":")[5:-1]:
            case ["semaphore", _, _]:
                return Extent("semaphore", names)
            case ["rwlock", _, mode]:
                return Extent("rwlock", names, _MODE_STRENGTH[mode])
            case ["multi", parts, _]:
                return Extent("mutex", frozenset(map(unquote, parts.split(","))))
            case _:
                return Extent("mutex", names, int(ticket.is_once))

    def covers(self, other: Extent) -> bool:
        """Returns whether holding this lock has every effect that holding `other` would have."""
        is_same_family = self.family == other.family
        return is_same_family and self.names >= other.names and self.strength >= other.strength

    def overlaps(self, other: Extent) -> bool:
        """Returns whether a holder of this lock could block itself by acquiring `other`."""
        return self.family == other.family and not self.names.isdisjoint(other.names)
