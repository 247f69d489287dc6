"""A lock that several may hold at a time, for event loops."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING

from quorlock._parentheses import requires_parentheses
from quorlock._using import AsyncUsing
from quorlock.async_guard import AsyncGuard
from quorlock.async_lock import AsyncLock
from quorlock.options import callback_of
from quorlock.reports import Inspection

if TYPE_CHECKING:
    from collections.abc import Callable

    from quorlock.async_client import AsyncClient
    from quorlock.options import Span

__all__ = ["AsyncSemaphore"]


class AsyncSemaphore(AsyncLock):
    """A lock that so many permits may be taken of at a time, as `Semaphore`."""

    def __init__(self, client: AsyncClient, name: str, limit: int) -> None:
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

    async def inspect(self) -> Inspection:
        """Shows who holds which slot, as `Semaphore.inspect`."""
        client = self._client
        bridge = client._ready()
        return Inspection._from_native(await bridge.run(client._native.inspect(self.name, self._limit)))

    async def acquire(
        self,
        *,
        permits: int | None = None,
        wait: Span | None = None,
        timeout: Span | None = None,
        ttl: Span | None = None,
        renew: bool | None = None,
        hold_max: Span | None = None,
        on_lost: Callable[[AsyncGuard], object] | None = None,
    ) -> AsyncGuard:
        """Takes ``permits``, one unless given, all or none; waits for them, as `Semaphore.acquire`."""
        callback_of("on_lost", on_lost)
        bridge = self._client._ready()
        native = await bridge.run(
            self._native.acquire(
                permits=permits, wait=wait, timeout=timeout, ttl=ttl, renew=renew, hold_max=hold_max
            )
        )
        return AsyncGuard(self._client, native, on_lost)

    async def try_acquire(
        self,
        *,
        permits: int | None = None,
        ttl: Span | None = None,
        renew: bool | None = None,
        hold_max: Span | None = None,
        on_lost: Callable[[AsyncGuard], object] | None = None,
    ) -> AsyncGuard | None:
        """Takes permits if they can be had at once; ``None`` where too few are free or others wait."""
        callback_of("on_lost", on_lost)
        bridge = self._client._ready()
        native = await bridge.run(
            self._native.try_acquire(permits=permits, ttl=ttl, renew=renew, hold_max=hold_max)
        )
        return None if native is None else AsyncGuard(self._client, native, on_lost)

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
        on_lost: Callable[[AsyncGuard], object] | None = None,
        inspect_result: bool = True,
    ) -> AsyncUsing:
        """Holds permits for an ``async with`` block or a decorated function. See `AsyncLock.using`."""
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
        return AsyncUsing(acquire, inspect_result)
