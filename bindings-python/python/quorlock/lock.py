"""Locks for threads: what all of them can do, and those that one holder has at a time."""

from __future__ import annotations

import threading
from functools import partial
from typing import TYPE_CHECKING

from quorlock._described import Described
from quorlock._entered import Entered, enter, leave
from quorlock._parentheses import requires_parentheses
from quorlock._using import Using
from quorlock.guard import Guard
from quorlock.options import callback_of

if TYPE_CHECKING:
    from collections.abc import Callable
    from types import TracebackType

    from quorlock.client import Client
    from quorlock.options import Span

__all__ = ["Lock", "Multi", "Mutex"]


class Lock(Described):
    """What can be taken: a `Mutex`, `Multi` or `Semaphore`, or a read/write lock as a `ModeLock`.

    Making one does no I/O: make it where you need it, or keep it and share it between threads.
    ``with lock as guard:`` takes it with the client's own options; `using` sets others.
    """

    _client: Client
    _entered: Entered[Guard]

    def acquire(
        self,
        *,
        wait: Span | None = None,
        timeout: Span | None = None,
        ttl: Span | None = None,
        renew: bool | None = None,
        hold_max: Span | None = None,
        on_lost: Callable[[Guard], object] | None = None,
    ) -> Guard:
        """Takes the lock, waiting for it: first in, first out over all processes.

        Interrupted at any point, it leaves nothing behind. ``None`` is the client's own option.

        Args:
            wait: How long to wait at most; zero means one try.
            timeout: The older name of ``wait``.
            ttl: How long the lease lives without renewal: 10 ms to 24 h.
            renew: Whether the lease is renewed in the background until it is released.
            hold_max: How long it may be held in all; renewal stops there and the lease is lost.
            on_lost: Called once with the guard if the lock is lost, on the callback thread.

        Raises:
            LockTimeoutError: Somebody else has it for all the wait.
            LockContendedError: Somebody else has it, and the wait is zero.
            QuorumUnavailableError: Too few nodes answered.
            InvalidArgumentError: An argument is wrong; ``field`` names it. Nothing was sent.
            ConfigError: The servers contradict the client's configuration.
            ClientClosedError: The client was closed.
        """
        callback_of("on_lost", on_lost)
        native = self._client._run(
            self._native.acquire, wait=wait, timeout=timeout, ttl=ttl, renew=renew, hold_max=hold_max
        )
        return Guard(self._client, native, on_lost)

    def try_acquire(
        self,
        *,
        ttl: Span | None = None,
        renew: bool | None = None,
        hold_max: Span | None = None,
        on_lost: Callable[[Guard], object] | None = None,
    ) -> Guard | None:
        """Takes the lock if it can be had at once; ``None`` where somebody else has it.

        Raises:
            QuorumUnavailableError: Too few nodes answered.
            InvalidArgumentError: An argument is wrong; ``field`` names it. Nothing was sent.
            ConfigError: The servers contradict the client's configuration.
            ClientClosedError: The client was closed.
        """
        callback_of("on_lost", on_lost)
        native = self._client._run(self._native.try_acquire, ttl=ttl, renew=renew, hold_max=hold_max)
        return None if native is None else Guard(self._client, native, on_lost)

    @requires_parentheses
    def using(
        self,
        *,
        wait: Span | None = None,
        timeout: Span | None = None,
        ttl: Span | None = None,
        renew: bool | None = None,
        hold_max: Span | None = None,
        on_lost: Callable[[Guard], object] | None = None,
        inspect_result: bool = True,
    ) -> Using:
        """Holds the lock for a ``with`` block, or for each call of a decorated function.

        A decorated generator function holds the lock from its first item until it ends.

        Args:
            wait: How long to wait for the lock.
            timeout: Deprecated alias of ``wait``.
            ttl: How long the lease lasts without renewal.
            renew: Whether the lease is renewed in the background.
            hold_max: Maximum time for which the lock is held.
            on_lost: Called with the guard if the lock is lost.
            inspect_result: Whether unfinished work in a decorated function's result keeps the lock.
                See docs/return-values.md.

        Raises:
            LeaseLostError: The lock was lost before the block or function ended.
            InvalidArgumentError: The decorated function is async. Use `AsyncClient` for it.
        """
        acquire = partial(
            self.acquire,
            wait=wait,
            timeout=timeout,
            ttl=ttl,
            renew=renew,
            hold_max=hold_max,
            on_lost=on_lost,
        )
        return Using(acquire, inspect_result)

    def __enter__(self) -> Guard:
        guard = self.acquire()
        enter(self._entered, threading.get_ident(), guard)
        return guard

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        leave(self._entered, threading.get_ident).__exit__(kind, error, traceback)


class Mutex(Lock):
    """A lock that one holder has at a time, over all processes that use the same nodes and key."""

    def locked(self) -> bool:
        """True where somebody has it, this client included.

        Only to be shown: it may change right after. Who wants it if it is free calls `try_acquire`.

        Raises:
            QuorumUnavailableError: Too few nodes answered.
            InvalidArgumentError: The name is out of bounds.
            ClientClosedError: The client was closed.
        """
        return bool(self._client._run(self._client._native.is_locked, self.name))


class Multi(Lock):
    """A lock on several resources that are taken and given back together.

    >>> from quorlock import Client
    >>> client = Client(["memory://multi-doc"])
    >>> with client.multi(["account:1", "account:2"]).using(wait=1) as guard:
    ...     guard.resources
    ('account:1', 'account:2')
    >>> client.close()
    True

    Each is the very lock that the mutex of its name is, and excludes it. All are asked for in one
    round and have one guard, one renewal and one fencing token. A caller that waits holds nothing
    meanwhile, so the order of the names does not matter.
    """
