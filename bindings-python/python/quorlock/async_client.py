"""The client for event loops: asyncio and uvloop."""

from __future__ import annotations

import sys
from typing import TYPE_CHECKING, Any, Literal, ParamSpec, TypeVar, overload

from quorlock._hearing import Reporter
from quorlock._loop import LoopBridge, running_bridge, running_loop
from quorlock._names import warn_of_none
from quorlock._process import _Closable
from quorlock.async_election import AsyncElection
from quorlock.async_guard import AsyncGuard
from quorlock.async_lock import AsyncLock, AsyncMulti, AsyncMutex
from quorlock.async_once import AsyncOnce
from quorlock.async_rwlock import AsyncRwLock
from quorlock.async_semaphore import AsyncSemaphore
from quorlock.credentials import provider_of
from quorlock.locked import Locking
from quorlock.options import callback_of, limit_of, ticket_of
from quorlock.reports import Health, Inspection, Stats

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Coroutine, Iterable
    from types import TracebackType

    from typing_extensions import Self, Unpack

    from quorlock._quorlock import NativeBridge
    from quorlock.credentials import AsyncCredentialsProvider
    from quorlock.options import ClientOptions, Span, WhenHeld
    from quorlock.reports import Event
    from quorlock.ticket import Ticket


__all__ = ["AsyncClient"]

P = ParamSpec("P")
R = TypeVar("R")


class AsyncClient(_Closable):
    """A client of N independent servers, for event loops.

    >>> import asyncio
    >>> from quorlock import AsyncClient
    >>> async def main() -> bool:
    ...     async with AsyncClient(["memory://async-doc"]) as client:
    ...         async with client.mutex("invoice:42").using(ttl=5, wait=1) as guard:
    ...             return guard.is_held
    >>> asyncio.run(main())
    True

    The methods are those of `Client`, to be awaited. *Cancellation*: a call cancelled at any point
    leaves nothing behind. *Loops*: a client may be made anywhere and used on any loop; callbacks run
    on the loop that called last. A loop that answers nothing for ``host_silence_max`` loses the locks
    of its clients, so that a dead-locked process does not keep them. *Fork*: a client made before
    ``fork`` works in the child, on a loop made there. *Trio* is not supported: calls raise
    ``RuntimeError``. Use `Client` in a worker thread instead.
    """

    def __init__(
        self,
        nodes: Iterable[str],
        *,
        on_event: Callable[[Event], object] | None = None,
        credentials: AsyncCredentialsProvider | None = None,
        host_silence_max: Span | None = 60.0,
        **options: Unpack[ClientOptions],
    ) -> None:
        """Checks the options and begins to connect in the background; nothing here waits.

        Args:
            nodes: URLs: ``redis://``, ``rediss://``, ``unix://`` or ``memory://name``.
            on_event: Called with every `Event`, on the loop.
            credentials: Asked for `Credentials` with a `CredentialsRequest`: for each connection, in
                time before they run out, and where a server refused the last. A coroutine function
                is awaited on the loop, a plain function runs on a thread of its own.
            host_silence_max: How long the loop may be blocked before its locks are lost: 100 ms at
                least. ``None``: without end, up to each lock's ``hold_max``.
            **options: See `ClientOptions`.

        Raises:
            InvalidArgumentError: An option is wrong; ``field`` names it.
            ConfigError: A node is wrong; ``field`` names it as ``nodes[i]``.
        """
        self._reporter = Reporter(
            callback_of("on_event", on_event), provider_of(credentials, awaits=True)
        )
        self._native = self._reporter.client(nodes, options, host_silence_max)
        self._bridge: LoopBridge | None = None
        super().__init__()

    def mutex(self, name: str) -> AsyncMutex:
        """The mutex of this name. No I/O.

        Raises:
            InvalidArgumentError: The name is no text; its bounds are checked by the first call.
        """
        warn_of_none(name)
        return AsyncMutex(self, self._native.mutex(name))

    def multi(self, names: Iterable[str]) -> AsyncMulti:
        """The lock of several resources at once: all of them or none. No I/O.

        Raises:
            InvalidArgumentError: ``names`` are no names; their number is checked by the first call.
        """
        lock = AsyncMulti(self, self._native.multi(names))
        warn_of_none(*lock.names)
        return lock

    def semaphore(
        self, name: str, permits: int | None = None, *, limit: int | None = None
    ) -> AsyncSemaphore:
        """The semaphore of this name, of which ``limit`` permits may be taken at a time. No I/O.

        The limit may come second without its name. ``permits`` is its older name.

        Raises:
            InvalidArgumentError: An argument has the wrong type; bounds are checked by the first call.
        """
        warn_of_none(name)
        return AsyncSemaphore(self, name, limit_of(permits, limit))

    def rwlock(self, name: str) -> AsyncRwLock:
        """The read/write lock of this name: many readers or one writer at a time. No I/O.

        Raises:
            InvalidArgumentError: The name is no text; its bounds are checked by the first call.
        """
        warn_of_none(name)
        return AsyncRwLock(self, name)

    def once(self, name: str, retention: Span) -> AsyncOnce:
        """A job of this name that is to be done once within ``retention``, 1 s to 366 days. No I/O.

        Servers that keep nothing on disk forget what was done when they restart: with those, let the
        retention pass between two restarts.

        Raises:
            InvalidArgumentError: An argument has the wrong type; bounds are checked by the first call.
        """
        warn_of_none(name)
        return AsyncOnce(self, name, retention)

    def elect(
        self, name: str, *, ttl: Span | None = None, hold_max: Span | None = None
    ) -> AsyncElection:
        """Campaigns for the leadership of ``name`` from now on, in the background.

        Args:
            name: What is led.
            ttl: How long a leader's lease lives without renewal, which is always done.
            hold_max: How long a tenure may last, where leaders are to take turns.

        Raises:
            InvalidArgumentError: An argument is wrong; ``field`` names it.
            ClientClosedError: The client was closed.
        """
        warn_of_none(name)
        self._ready()
        return AsyncElection(self, self._native.elect(name, ttl=ttl, hold_max=hold_max))

    async def adopt(
        self,
        ticket: Ticket,
        *,
        wait: Span | None = None,
        timeout: Span | None = None,
        ttl: Span | None = None,
        renew: bool | None = None,
        hold_max: Span | None = None,
        relock: bool = False,
        redelivery: Span | None = None,
        on_lost: Callable[[AsyncGuard], object] | None = None,
    ) -> AsyncGuard:
        """Takes over the lock that ``ticket`` stands for, as `Client.adopt`.

        Cancelled, a ticket it had taken over is used up.
        """
        right = ticket_of(ticket)
        callback_of("on_lost", on_lost)
        bridge = self._ready()
        adopting = self._native.adopt(
            right,
            wait=wait,
            timeout=timeout,
            ttl=ttl,
            renew=renew,
            hold_max=hold_max,
            relock=relock,
            redelivery=redelivery,
        )
        native = await bridge.run(adopting)
        return AsyncGuard(self, native, on_lost)

    async def inspect(self, name: str) -> Inspection:
        """Shows, node by node, who holds ``name``, as `Client.inspect`."""
        return Inspection._from_native(await self._ready().run(self._native.inspect(name)))

    async def health(self) -> Health:
        """Checks the nodes before they are relied on, as `Client.health`."""
        return Health._from_native(await self._ready().run(self._native.health()))

    def stats(self) -> Stats:
        """Returns this client's counters and timings, like `Client.stats`. Works after `close`."""
        return Stats._from_native(self._native.stats())

    async def admit(self, node: str) -> None:
        """Lets a node vote that came back without its data, as `Client.admit`."""
        await self._ready().run(self._native.admit(node))

    async def change_nodes(self, nodes: Iterable[str], *, wait: Span | None = None) -> None:
        """Goes on to another list of nodes while locks are held, as `Client.change_nodes`.

        Cancelled before the new list is in use, the client keeps the old one.
        """
        await self._ready().run(self._native.change_nodes(nodes, wait))

    async def close(self, timeout: Span = 5.0) -> bool:
        """Closes, and releases every lock of this client, as `Client.close`."""
        drained: bool = await self._ready().run(self._native.close(timeout))
        return drained

    @overload
    def locked(
        self,
        key: str | AsyncLock | Callable[..., str | AsyncLock],
        *,
        when_held: Literal["skip"],
        wait: Span | None = None,
        timeout: Span | None = None,
        ttl: Span | None = None,
        renew: bool | None = None,
        hold_max: Span | None = None,
        on_lost: Callable[[AsyncGuard], object] | None = None,
        inspect_result: bool = True,
    ) -> Callable[[Callable[P, Awaitable[R]]], Callable[P, Coroutine[Any, Any, R | None]]]: ...

    @overload
    def locked(
        self,
        key: str | AsyncLock | Callable[..., str | AsyncLock],
        *,
        when_held: Literal["wait", "fail"] = "wait",
        wait: Span | None = None,
        timeout: Span | None = None,
        ttl: Span | None = None,
        renew: bool | None = None,
        hold_max: Span | None = None,
        on_lost: Callable[[AsyncGuard], object] | None = None,
        inspect_result: bool = True,
    ) -> Callable[[Callable[P, Awaitable[R]]], Callable[P, Coroutine[Any, Any, R]]]: ...

    def locked(
        self,
        key: str | AsyncLock | Callable[..., str | AsyncLock],
        *,
        when_held: WhenHeld = "wait",
        wait: Span | None = None,
        timeout: Span | None = None,
        ttl: Span | None = None,
        renew: bool | None = None,
        hold_max: Span | None = None,
        on_lost: Callable[[AsyncGuard], object] | None = None,
        inspect_result: bool = True,
    ) -> Callable[[Callable[P, Awaitable[R]]], Callable[P, Coroutine[Any, Any, R | None]]]:
        """Decorates a coroutine function or method so that it runs under a lock.

        As `Client.locked`; inside, `AsyncGuard.current` gives the guard. Other decorators may stand
        between it and the coroutine function.
        """
        options = {
            "wait": wait,
            "timeout": timeout,
            "ttl": ttl,
            "renew": renew,
            "hold_max": hold_max,
            "on_lost": on_lost,
        }
        locking = Locking(self, AsyncLock, key, when_held, options, inspect_result)
        return locking.checked(sys._getframe(1)).coroutine

    def _ready(self) -> LoopBridge:
        """The running loop's bridge; what every call that waits asks for first."""
        bridge = self._bridge
        if bridge is None or not bridge.serves(running_loop()):
            bridge = self._bridge = running_bridge()
            self._native.attach(bridge.native)
        self._reporter.follow(self._native)
        return bridge

    def _hearing(self) -> NativeBridge:
        """Where losses are told."""
        return self._ready().native

    async def __aenter__(self) -> Self:
        # Fail before the block runs: without an asyncio loop, `close` would fail after it.
        running_loop()
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        await self.close()

    def __repr__(self) -> str:
        return f"<{type(self).__name__}>"
