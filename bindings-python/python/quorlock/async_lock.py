"""Locks for event loops: what all of them can do, and those that one holder has at a time."""

from __future__ import annotations

import asyncio
from functools import partial
from typing import TYPE_CHECKING

from quorlock._described import Described
from quorlock._entered import Entered, enter, leave
from quorlock._parentheses import requires_parentheses
from quorlock._using import AsyncUsing
from quorlock.async_guard import AsyncGuard
from quorlock.options import callback_of

if TYPE_CHECKING:
    from collections.abc import Callable
    from types import TracebackType

    from quorlock.async_client import AsyncClient
    from quorlock.options import Span

__all__ = ["AsyncLock", "AsyncMulti", "AsyncMutex"]


class AsyncLock(Described):
    """What can be taken, as `Lock`.

    Making one does no I/O: make it where you need it, or keep it and share it between tasks.
    ``async with lock as guard:`` takes it with the client's own options; `using` sets others.
    """

    _client: AsyncClient
    _entered: Entered[AsyncGuard]

    async def acquire(
        self,
        *,
        wait: Span | None = None,
        timeout: Span | None = None,
        ttl: Span | None = None,
        renew: bool | None = None,
        hold_max: Span | None = None,
        on_lost: Callable[[AsyncGuard], object] | None = None,
    ) -> AsyncGuard:
        """Takes the lock, waiting for it, as `Lock.acquire`; ``on_lost`` is called on the loop."""
        callback_of("on_lost", on_lost)
        bridge = self._client._ready()
        native = await bridge.run(
            self._native.acquire(wait=wait, timeout=timeout, ttl=ttl, renew=renew, hold_max=hold_max)
        )
        return AsyncGuard(self._client, native, on_lost)

    async def try_acquire(
        self,
        *,
        ttl: Span | None = None,
        renew: bool | None = None,
        hold_max: Span | None = None,
        on_lost: Callable[[AsyncGuard], object] | None = None,
    ) -> AsyncGuard | None:
        """Takes the lock if it can be had at once, as `Lock.try_acquire`."""
        callback_of("on_lost", on_lost)
        bridge = self._client._ready()
        native = await bridge.run(self._native.try_acquire(ttl=ttl, renew=renew, hold_max=hold_max))
        return None if native is None else AsyncGuard(self._client, native, on_lost)

    @requires_parentheses
    def using(
        self,
        *,
        wait: Span | None = None,
        timeout: Span | None = None,
        ttl: Span | None = None,
        renew: bool | None = None,
        hold_max: Span | None = None,
        on_lost: Callable[[AsyncGuard], object] | None = None,
        inspect_result: bool = True,
    ) -> AsyncUsing:
        """Holds the lock for an ``async with`` block, or for each call of a decorated function.

        Decorates coroutine functions and async generator functions. See `Lock.using`.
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
        return AsyncUsing(acquire, inspect_result)

    async def __aenter__(self) -> AsyncGuard:
        # As `acquire`, and a coroutine less: each costs as much as a tenth of the call.
        bridge = self._client._ready()
        native = await bridge.run(self._native.acquire())
        guard = AsyncGuard(self._client, native)
        enter(self._entered, asyncio.current_task(), guard)
        return guard

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        await leave(self._entered, asyncio.current_task).__aexit__(kind, error, traceback)


class AsyncMutex(AsyncLock):
    """A lock that one holder has at a time, over all processes that use the same nodes and key."""

    async def locked(self) -> bool:
        """True where somebody has it, this client included, as `Mutex.locked`."""
        return bool(await self._client._ready().run(self._client._native.is_locked(self.name)))


class AsyncMulti(AsyncLock):
    """A lock on several resources that are taken and given back together, as `Multi`."""
