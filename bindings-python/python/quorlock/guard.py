"""The guard of a thread: a held lock, and the only thing here that has state."""

from __future__ import annotations

import contextlib
import math
import sys
import time
from typing import TYPE_CHECKING, Any

from quorlock import _open_blocks
from quorlock._greenlets import until_readable
from quorlock._holding import Holding
from quorlock._quorlock import seconds_of
from quorlock.errors import ForkedProcessError, LeaseLostError, NodeOutcome, QuorlockError
from quorlock.reports import Released
from quorlock.ticket import Ticket

if TYPE_CHECKING:
    from collections.abc import Callable
    from types import TracebackType

    from typing_extensions import Self

    from quorlock._quorlock import NativeCall
    from quorlock.client import Client
    from quorlock.options import Span
    from quorlock.reports import LossReason

__all__ = ["Guard", "LostEvent"]

# How often a greenlet looks whether a lock was lost. A thread is woken.
_LOOK_SECONDS = 0.05


class Guard(Holding):
    """A held lock.

    The engine renews it in the background until it is released, handed over, lost, or held for
    ``hold_max``; that goes on while this thread works, sleeps or holds the GIL. A guard that nobody
    keeps gives its lock back in the background, with a warning in the log and a ``ResourceWarning``.

    *Threads*: all methods may be called from any thread. *Fork*: in a forked child the guard is
    inert: not held there, and it neither extends nor releases what the parent holds.

    As a context manager it releases at the end, and raises `LeaseLostError` there if the lock was
    lost while the block ran without another exception.
    """

    _client: Client

    @property
    def lost(self) -> LostEvent:
        """The loss of this lock, to be asked for or waited for."""
        return LostEvent(self)

    def reenter(self) -> Guard:
        """One more guard of the same lock, for the same owner. Local.

        A part of the work that locks for itself gets it from whoever has the lock already. Each
        guard is released by itself; the lock is given back with the last one, whose release says
        whether the work is done. An inner release is ``still_held``. A loss reaches all.

        Raises:
            LeaseLostError: It was lost.
            NotHeldError: This guard was released, or the lock was handed over.
            ForkedProcessError: This is a forked child.
        """
        inner = Guard(self._client, self._native.reenter())
        inner._is_shared = self._is_shared = True
        return inner

    def upgrade(self, timeout: Span | None = None, *, wait: Span | None = None) -> None:
        """Makes this guard of a read/write lock a writer's, with a new, larger fencing token.

        An upgradeable guard waits until the readers have left; no new one comes in meanwhile. A
        reader's is tried once, whatever the wait: two that waited would wait for each other. On an
        error, and where it is interrupted, the guard holds the lock as it did before; `mode` tells
        where it was interrupted in the very moment in which it became a writer's.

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
        self._run(self._native.upgrade, wait=wait, timeout=timeout)

    def downgrade(self) -> None:
        """Makes this guard of a read/write lock a reader's: other readers may come in. At once.

        Raises:
            LeaseLostError: It is lost.
            NotHeldError: It was released or handed over.
            InvalidArgumentError: It is no read/write lock, or was re-entered: ``field`` is ``guard``.
            ForkedProcessError: This is a forked child.
        """
        self._run(self._native.downgrade)

    def release(self) -> Released:
        """Gives the lock back: on every node, in one round, within one node timeout.

        It may be called again, and tells the same each time. Interrupted, the release still goes on.
        That the lease had expired, or that too few nodes answered, is a result and not an error.

        Raises:
            NotHeldError: The lock was handed over.
            ForkedProcessError: This is a forked child.
        """
        return Released._from_native(self._run(self._native.release))

    def complete(self) -> None:
        """Gives the lock back, and makes sure that it counts, as a job that is done once wants to know.

        Raises:
            LeaseLostError: The lease was gone before.
            QuorumUnavailableError: Too few nodes confirmed in time; they are being told further.
            NotHeldError: The lock was handed over.
            ForkedProcessError: This is a forked child.
        """
        self._run(self._native.complete)

    def abandon(self) -> None:
        """Gives the lock back without saying that the work is done: in one round, as `release` does.

        For work that failed: a ticket that the lock came by is not used up, so that a redelivery of
        the job may go on. A ``with`` block that ends by an exception does this.
        Does nothing once the lock is released or handed over, and in a forked child.
        """
        self._fail_kept_work()
        try:
            self._run(self._native.abandon)
        except QuorlockError:
            # This thread must not wait, as that of a running event loop: it goes on in the background.
            self._native.abandon()

    def extend(self, ttl: Span | None = None) -> None:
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
        self._run(self._native.extend, ttl)

    def detach(self, ttl: Span | None = None) -> Ticket:
        """Hands the lock over: this guard ends, and whoever adopts the ticket goes on with it.

        The lease is renewed once on all nodes, so that the ticket is good from now; nothing renews
        it until it is adopted. Interrupted, the lock may be left to its ttl.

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
        ticket = Ticket(self._run(self._native.detach, ttl))
        self._is_detached = True
        return ticket

    def _run(self, begin: Callable[..., NativeCall], *arguments: Any, **options: Any) -> Any:
        return self._client._run(begin, *arguments, **options)

    def __enter__(self) -> Self:
        _open_blocks.opened(self, sys._getframe(1))
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        _open_blocks.closed(self)
        if self._is_detached or self._defer_exit(error):
            return
        if error is not None or self.loss is not None:
            # Whoever hears an error takes the work as not done: so must the ticket the lock came by.
            self.abandon()
            if error is None:
                raise lost_in_block(self)
            return
        # A forked child that leaves the block releases nothing, and that is no error of the block.
        native = self._native
        with contextlib.suppress(ForkedProcessError):
            self._run(native.complete if native.is_once else native.release)


class LostEvent:
    """The loss of a lock, for threads."""

    def __init__(self, guard: Guard) -> None:
        self._guard = guard

    def is_set(self) -> bool:
        """True where the lock was lost. Local."""
        return self._guard.loss is not None

    @property
    def reason(self) -> LossReason | None:
        """Why it was lost, or ``None``."""
        return self._guard.loss

    def wait(self, timeout: Span | None = None) -> bool:
        """Blocks until the lock is lost: true.

        False where it was released or handed over instead, or ``timeout`` passed first.
        """
        self._guard._client._ready()
        limit = math.inf if timeout is None else seconds_of("timeout", timeout)
        by = time.monotonic() + limit
        is_greenlet = until_readable() is not None
        while not self._guard._native.wait_over(
            0.0 if is_greenlet else max(0.0, by - time.monotonic())
        ):
            if time.monotonic() >= by:
                break
            if is_greenlet:
                time.sleep(_LOOK_SECONDS)
        return self._guard.loss is not None

    def __repr__(self) -> str:
        return f"<LostEvent of {self._guard.resource!r}, {self.reason or 'not lost'}>"


def lost_in_block(guard: Holding) -> LeaseLostError:
    """The error for a block that ran on though its lock was lost."""
    message = f"the lock was lost while the block ran: {guard.loss}"
    outcomes: tuple[NodeOutcome, ...] = ()
    try:
        guard._native.check()
    except LeaseLostError as error:
        outcomes = error.outcomes
    faults = [f"{each.node} {each.fault.detail}" for each in outcomes if each.fault is not None]
    if faults:
        message += f" ({', '.join(faults)})"
    return LeaseLostError(
        f"using {guard.resource!r}: {message}",
        message=message,
        resource=guard.resource,
        operation="using",
        outcomes=outcomes,
    )
