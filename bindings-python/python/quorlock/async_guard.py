"""The guard of an event loop: a held lock, and the only thing here that has state."""

from __future__ import annotations

import asyncio
import contextlib
import sys
from typing import TYPE_CHECKING, Any
from weakref import WeakMethod

from quorlock import _open_blocks
from quorlock._holding import Holding
from quorlock._quorlock import seconds_of
from quorlock.errors import ForkedProcessError
from quorlock.guard import lost_in_block
from quorlock.reports import Released
from quorlock.ticket import Ticket

if TYPE_CHECKING:
    from collections.abc import Sequence
    from types import TracebackType

    from typing_extensions import Self

    from quorlock._quorlock import NativeCall
    from quorlock.async_client import AsyncClient
    from quorlock.options import Span
    from quorlock.reports import LossReason

__all__ = ["AsyncGuard", "AsyncLostEvent"]

# Seconds after which the engine has surely dropped a call that was given up: it takes microseconds.
_SETTLED_AFTER = 1.0


class AsyncGuard(Holding):
    """A held lock.

    The engine renews it in the background until it is released, handed over, lost, or held for
    ``hold_max``; that goes on while the loop is blocked, up to the client's ``host_silence_max``.
    A guard that nobody keeps gives its lock back in the background, with a warning in the log and a
    ``ResourceWarning``.

    *Threads*: what is no coroutine may be called from any thread. *Fork*: in a forked child the
    guard is inert: not held there, and it neither extends nor releases what the parent holds.

    As an async context manager it releases at the end, and raises `LeaseLostError` there if the
    lock was lost while the block ran without another exception.
    """

    _client: AsyncClient
    _endings: Sequence[tuple[asyncio.Event, asyncio.AbstractEventLoop]] = ()

    @property
    def lost(self) -> AsyncLostEvent:
        """The loss of this lock, to be asked for or waited for."""
        return AsyncLostEvent(self)

    def reenter(self) -> AsyncGuard:
        """One more guard of the same lock, for the same owner. Local.

        A part of the work that locks for itself gets it from whoever has the lock already. Each
        guard is released by itself; the lock is given back with the last one, whose release says
        whether the work is done. An inner release is ``still_held``. A loss reaches all.

        Raises:
            LeaseLostError: It was lost.
            NotHeldError: This guard was released, or the lock was handed over.
            ForkedProcessError: This is a forked child.
        """
        inner = AsyncGuard(self._client, self._native.reenter())
        inner._is_shared = self._is_shared = True
        return inner

    async def upgrade(self, timeout: Span | None = None, *, wait: Span | None = None) -> None:
        """Makes this guard of a read/write lock a writer's, with a new, larger fencing token.

        An upgradeable guard waits until the readers have left; no new one comes in meanwhile. A
        reader's is tried once, whatever the wait: two that waited would wait for each other. On an
        error, and where it is cancelled, the guard holds the lock as it did before; `mode` tells where
        it was cancelled in the very moment in which it became a writer's.

        Args:
            timeout: The older name of ``wait``.
            wait: How long to wait at most; zero means one try.

        Raises:
            LockTimeoutError: Others were reading for all the wait.
            LockContendedError: Others are reading, and the wait is zero.
            QuorumUnavailableError: Too few nodes answered.
            LeaseLostError: It is lost.
            NotHeldError: It was released or handed over.
            InvalidArgumentError: It is no read/write lock, or was re-entered: ``field`` is ``guard``.
            ForkedProcessError: This is a forked child.
        """
        await self._client._ready().run(self._native.upgrade(wait=wait, timeout=timeout))

    async def downgrade(self) -> None:
        """Makes this guard of a read/write lock a reader's: other readers may come in. At once.

        Raises:
            LeaseLostError: It is lost.
            NotHeldError: It was released or handed over.
            InvalidArgumentError: It is no read/write lock, or was re-entered: ``field`` is ``guard``.
            ForkedProcessError: This is a forked child.
        """
        await self._client._ready().run(self._native.downgrade())

    async def release(self) -> Released:
        """Gives the lock back: on every node, in one round, within one node timeout.

        It may be called again, and tells the same each time. Cancelled, the release still goes on.
        That the lease had expired, or that too few nodes answered, is a result and not an error.

        Raises:
            NotHeldError: The lock was handed over.
            ForkedProcessError: This is a forked child.
        """
        return Released._from_native(await self._end_by(self._native.release()))

    async def complete(self) -> None:
        """Gives the lock back, and makes sure that it counts, as a job that is done once wants to know.

        Raises:
            LeaseLostError: The lease was gone before.
            QuorumUnavailableError: Too few nodes confirmed in time; they are being told further.
            NotHeldError: The lock was handed over.
            ForkedProcessError: This is a forked child.
        """
        await self._end_by(self._native.complete())

    def abandon(self) -> None:
        """Gives the lock back in the background, without saying that the work is done. Local.

        For work that failed: a ticket that the lock came by is not used up, so that a redelivery of
        the job may go on. A ``with`` block that ends by an exception does this, and waits for it.
        Does nothing once the lock is released or handed over, and in a forked child.
        """
        self._fail_kept_work()
        self._native.abandon()
        self._over()

    async def extend(self, ttl: Span | None = None) -> None:
        """Renews the lock now, beside the background renewal.

        Args:
            ttl: How long it lives without renewal from now on, be that longer or shorter than before;
                the background renewal goes by it. Unchanged unless given. ``hold_max`` stays as it is.

        Raises:
            InvalidArgumentError: The ttl is out of bounds.
            LeaseLostError: It is lost.
            QuorumUnavailableError: Too few nodes confirmed in time; the old validity stands.
            NotHeldError: It was released or handed over.
            ForkedProcessError: This is a forked child.
        """
        await self._client._ready().run(self._native.extend(ttl))

    async def detach(self, ttl: Span | None = None) -> Ticket:
        """Hands the lock over: this guard ends, and whoever adopts the ticket goes on with it.

        The lease is renewed once on all nodes, so that the ticket is good from now; nothing renews
        it until it is adopted. Cancelled, the lock may be left to its ttl.

        Args:
            ttl: How long the ticket is good: how long the job may stay in its queue. Never less than
                the lease's own ttl, which is the default.

        Raises:
            InvalidArgumentError: The ttl is out of bounds.
            LeaseLostError: It is lost.
            NotHeldError: It was released or handed over before.
            QuorumUnavailableError: Too few nodes confirmed; this guard still holds the lock.
            ForkedProcessError: This is a forked child.
        """
        ticket = Ticket(await self._end_by(self._native.detach(ttl)))
        self._is_detached = True
        return ticket

    async def _end_by(self, call: NativeCall) -> Any:
        """Runs what ends the lock. Cancelled or failed, it may have ended it all the same."""
        try:
            return await self._client._ready().run(call)
        except asyncio.CancelledError:
            self._look_again()
            raise
        finally:
            self._over()

    def _look_again(self) -> None:
        """Looks once more whether the lock has ended: a call given up as it ends it tells nobody."""
        self._ending()
        over = WeakMethod(self._over)

        def look() -> None:
            still_there = over()
            if still_there is not None:
                still_there()

        asyncio.get_running_loop().call_later(_SETTLED_AFTER, look)

    def _over(self) -> None:
        if self._endings and not self._is_open():
            for ending, loop in self._endings:
                # `abandon` may be called from any thread, and when the loop is closed already.
                with contextlib.suppress(RuntimeError):
                    loop.call_soon_threadsafe(ending.set)

    def _ending(self) -> asyncio.Event:
        """Set when the lock ends, for the running loop."""
        loop = asyncio.get_running_loop()
        for ending, of in self._endings:
            if of is loop:
                return ending
        ending = asyncio.Event()
        # Both calls are atomic, so threads that wait concurrently cannot lose an entry.
        vars(self).setdefault("_endings", []).append((ending, loop))
        # A loss is told where the client was used last, if the loop of the lock has ended.
        self._client._ready()
        if self._is_open():
            self._watch()
        else:
            ending.set()
        return ending

    def _is_open(self) -> bool:
        with contextlib.suppress(Exception):
            self.check()
            return not self._is_releasing
        return False

    async def __aenter__(self) -> Self:
        _open_blocks.opened(self, sys._getframe(1))
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        _open_blocks.closed(self)
        if self._is_detached or self._defer_exit(error):
            return
        native = self._native
        is_lost = self.loss is not None
        if error is not None or is_lost:
            # Whoever hears an error takes the work as not done: so must the ticket the lock came by.
            # Waited for, because the process may end right after.
            ending = native.abandon()
        else:
            ending = native.complete() if native.is_once else native.release()
        # A forked child that leaves the block releases nothing, and that is no error of the block.
        with contextlib.suppress(ForkedProcessError):
            await self._end_by(ending)
        if is_lost and error is None:
            raise lost_in_block(self)


class AsyncLostEvent:
    """The loss of a lock, for event loops."""

    def __init__(self, guard: AsyncGuard) -> None:
        self._guard = guard

    def is_set(self) -> bool:
        """True where the lock was lost. Local."""
        return self._guard.loss is not None

    @property
    def reason(self) -> LossReason | None:
        """Why it was lost, or ``None``."""
        return self._guard.loss

    async def wait(self, timeout: Span | None = None) -> bool:
        """Waits until the lock is lost: true.

        False where it was released or handed over instead, or ``timeout`` passed first.
        """
        ending = self._guard._ending()
        limit = None if timeout is None else seconds_of("timeout", timeout)
        with contextlib.suppress(asyncio.TimeoutError):
            await asyncio.wait_for(ending.wait(), limit)
        return self._guard.loss is not None

    def __repr__(self) -> str:
        return f"<AsyncLostEvent of {self._guard.resource!r}, {self.reason or 'not lost'}>"
