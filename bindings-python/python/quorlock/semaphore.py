"""A lock that several may hold at a time, for threads."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING

from quorlock._parentheses import requires_parentheses
from quorlock._using import Using
from quorlock.guard import Guard
from quorlock.lock import Lock
from quorlock.options import callback_of
from quorlock.reports import Inspection

if TYPE_CHECKING:
    from collections.abc import Callable

    from quorlock.client import Client
    from quorlock.options import Span

__all__ = ["Semaphore"]


class Semaphore(Lock):
    """A lock that so many permits may be taken of at a time, over all processes.

    >>> from quorlock import Client
    >>> client = Client(["memory://semaphore-doc"])
    >>> printers = client.semaphore("printers", 3)
    >>> two = printers.acquire(permits=2)
    >>> len(two.slots)
    2
    >>> with printers.using(wait=1):
    ...     printers.try_acquire() is None
    True
    >>> client.close()
    True

    It consists of numbered slots, each a lock of its own on a majority of the nodes, so that there
    are never more holders than slots; a permit is a slot. First in, first out; one that wants more
    than is free may be passed by smaller ones sixteen times. Clients with different limits together
    have at most the largest, and each at most its own.
    """

    def __init__(self, client: Client, name: str, limit: int) -> None:
        super().__init__(client, client._native.semaphore(name, limit))
        self._limit = limit

    @property
    def limit(self) -> int:
        """How many permits there are in all."""
        return self._limit

    @property
    def permits(self) -> int:
        """The older name of ``limit``."""
        return self._limit

    def inspect(self) -> Inspection:
        """Shows who holds which slot, as `Client.inspect` does for other locks: read-only.

        Raises:
            InvalidArgumentError: The name or the number of permits is out of bounds.
            ClientClosedError: The client was closed.
        """
        client = self._client
        return Inspection._from_native(client._run(client._native.inspect, self.name, self._limit))

    def acquire(
        self,
        *,
        permits: int | None = None,
        wait: Span | None = None,
        timeout: Span | None = None,
        ttl: Span | None = None,
        renew: bool | None = None,
        hold_max: Span | None = None,
        on_lost: Callable[[Guard], object] | None = None,
    ) -> Guard:
        """Takes ``permits``, one unless given, all or none; waits for them.

        The other arguments and the exceptions are those of `Lock.acquire`.

        Raises:
            InvalidArgumentError: Also where permits or the limit are out of bounds: field ``permits``.
        """
        callback_of("on_lost", on_lost)
        native = self._client._run(
            self._native.acquire,
            permits=permits,
            wait=wait,
            timeout=timeout,
            ttl=ttl,
            renew=renew,
            hold_max=hold_max,
        )
        return Guard(self._client, native, on_lost)

    def try_acquire(
        self,
        *,
        permits: int | None = None,
        ttl: Span | None = None,
        renew: bool | None = None,
        hold_max: Span | None = None,
        on_lost: Callable[[Guard], object] | None = None,
    ) -> Guard | None:
        """Takes permits if they can be had at once; ``None`` where too few are free or others wait."""
        callback_of("on_lost", on_lost)
        native = self._client._run(
            self._native.try_acquire, permits=permits, ttl=ttl, renew=renew, hold_max=hold_max
        )
        return None if native is None else Guard(self._client, native, on_lost)

    @requires_parentheses
    def using(
        self,
        *,
        permits: int | None = None,
        wait: Span | None = None,
        timeout: Span | None = None,
        ttl: Span | None = None,
        renew: bool | None = None,
        hold_max: Span | None = None,
        on_lost: Callable[[Guard], object] | None = None,
        inspect_result: bool = True,
    ) -> Using:
        """Holds permits for a ``with`` block or a decorated function. See `Lock.using`."""
        acquire = partial(
            self.acquire,
            permits=permits,
            wait=wait,
            timeout=timeout,
            ttl=ttl,
            renew=renew,
            hold_max=hold_max,
            on_lost=on_lost,
        )
        return Using(acquire, inspect_result)
