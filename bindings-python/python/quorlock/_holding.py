"""What guards of threads and of event loops have in common: all that is local."""

from __future__ import annotations

import sys
import warnings
from contextvars import copy_context
from typing import TYPE_CHECKING, Any, NoReturn, cast

from quorlock import _running, _work
from quorlock._hearing import called_back, enlist, logger
from quorlock._retention import Hold, Retention
from quorlock.errors import invalid

if TYPE_CHECKING:
    from collections.abc import Callable
    from types import FrameType

    from typing_extensions import Self

    from quorlock._quorlock import NativeGuard
    from quorlock.reports import LossReason, Mode


class Holding:
    """A held lock: what can be asked without I/O, from any thread."""

    _on_lost: Callable[[Self], object] | None = None
    _key: int | None = None
    _is_detached = False
    # The lock outlives this guard: it is that of a tenure, or another guard of the same owner has it.
    _is_shared = False
    # What was running when the locked function was called.
    _baseline: _running.Baseline | None = None
    _retention: Retention | None = None
    # The frame that is inside a `with` block of this guard.
    _block_frame: FrameType | None = None
    # The release has started in the background, and `is_held` may still be true for a moment.
    _is_releasing = False

    def __init__(
        self,
        client: Any,
        native: NativeGuard,
        on_lost: Callable[[Self], object] | None = None,
    ) -> None:
        self._client = client
        self._native = native
        if on_lost is not None:
            self._on_lost = on_lost
            self._context = copy_context()
            self._watch()

    @classmethod
    def current(cls) -> Self:
        """The guard of the innermost function decorated with ``locked`` that runs here.

        Raises:
            LookupError: No such function runs in this thread or task, or its client is of the
                other kind.
        """
        guard = _work.current()
        if not isinstance(guard, cls):
            raise LookupError(
                f"there is no current {cls.__name__} in this thread or task. Decorate the function "
                "with @client.locked(lock) instead of @lock.using(), or use the guard that the "
                "with statement returns"
            )
        return guard

    @property
    def resource(self) -> str:
        """The resource this lock is for, as it was named."""
        return self._native.resource

    @property
    def resources(self) -> tuple[str, ...]:
        """The resources this lock is for: one, or those of a multi-resource lock."""
        return tuple(self._native.resources)

    @property
    def slots(self) -> tuple[int, ...]:
        """The slots of a semaphore that are held, each below its limit; empty for any other lock."""
        return tuple(self._native.slots)

    @property
    def mode(self) -> Mode | None:
        """How a read/write lock is held; ``None`` for any other lock. Local."""
        return cast("Mode | None", self._native.mode)

    @property
    def is_held(self) -> bool:
        """True where the lock may be used at this moment.

        Local, no I/O. It tells the truth also after the process was paused or its loop was blocked,
        whether or not the loss was told yet.
        """
        return self._native.is_held()

    @property
    def remaining(self) -> float:
        """Seconds the lock may still be used unless it is renewed; zero once it may not. Local."""
        return self._native.remaining()

    @property
    def fencing_token(self) -> int | None:
        """The fencing token: hand it to every store you write to.

        It strictly increases over the successive holders of one resource. ``None`` where fencing is
        off or a majority of the nodes cannot count.
        """
        return self._native.fencing_token

    @property
    def is_adopted(self) -> bool:
        """True where this lock came by a ticket, without a gap since the publisher acquired it."""
        return self._native.is_adopted

    @property
    def is_once(self) -> bool:
        """True where this lock is of a job that is done once: releasing it says that it is done."""
        return self._native.is_once

    @property
    def loss(self) -> LossReason | None:
        """Why the lock was lost; ``None`` where it was not. Local."""
        return cast("LossReason | None", self._native.loss())

    def check(self) -> None:
        """Does nothing where the lock may be used now: put it before each step that needs it. Local.

        Raises:
            LeaseLostError: It was lost.
            NotHeldError: It was released or handed over.
            ForkedProcessError: This is a forked child; the parent has the lock.
        """
        self._native.check()

    def keep_until(self, future: object) -> None:
        """Keeps the lock until ``future`` is done, even if the block or locked function ends first.

        Returns immediately. The guard stays valid after its ``with`` block, and the lock is released
        in the background. If the future fails or is cancelled, the job does not count as done.

        Args:
            future: A future or task of `concurrent.futures` or `asyncio`, a pool's ``AsyncResult``,
                or a started thread, greenlet or process.

        Raises:
            InvalidArgumentError: ``future`` has none of these types.
            LeaseLostError: The lock was lost.
            NotHeldError: The guard was released or detached.
        """
        kind = type(future)
        if _running.is_future(kind):
            _running.hold_until_done(future, self._hold())
        elif (poll := _running.poll_of(kind)) is not None:
            _running.hold_while_running([(poll, future)], self._hold())
        else:
            raise invalid("future", f"must be a future, task, thread or process, is a {kind.__name__}")

    def _hold(self) -> Hold:
        """Keeps the lock until the returned hold is finished."""
        retention: Retention = vars(self).setdefault("_retention", Retention())
        return retention.add(self)

    def _fail_kept_work(self) -> None:
        """Makes sure that work which keeps the lock does not mark the job as done."""
        if self._retention is not None and self.is_held:
            self._retention.fail()

    def _defer_exit(self, error: BaseException | None) -> bool:
        """Returns ``True`` if unfinished work releases the lock instead of the ending block."""
        if self._retention is None or not self.is_held:
            return False
        if error is not None:
            self._retention.fail()
        return self._retention.defer_release()

    def _watch(self) -> None:
        """Has a loss told here."""
        if self._key is None:
            self._key = enlist(self)
            self._native.watch(self._client._hearing(), self._client._native, self._key)

    def hear(self, told: Any) -> None:
        """Called once where the lock was lost; not for users."""
        del told
        self._over()
        if self._on_lost is not None:
            self._context.run(called_back, self._on_lost, self)

    def _over(self) -> None:
        """The lock may have ended: lost, released or handed over."""

    def __del__(self) -> None:
        if self._is_shared or self._is_releasing or sys.is_finalizing() or not self._native.is_held():
            return
        # As the engine does it by itself, but now: who records the warning keeps this guard with it.
        self._native.abandon()
        text = (
            f"the lock on {self.resource!r} was given back because nobody kept its guard: "
            'use "with", or keep what acquire() returns'
        )
        logger.warning("%s", text)
        warnings.warn(text, ResourceWarning, stacklevel=2, source=self)

    def __reduce__(self) -> NoReturn:
        raise TypeError(
            "a guard cannot be pickled or copied; to hand over its lock, send the ticket of detach()"
        )

    def __repr__(self) -> str:
        kind = type(self).__name__
        if self.loss is not None:
            state = f"lost: {self.loss}"
        elif self.is_held:
            state = f"held for {self.remaining:.3f} s more unless renewed"
        else:
            state = "not held"
        token = "" if self.fencing_token is None else f", fencing token {self.fencing_token}"
        return f"<{kind} of {self.resource!r}, {state}{token}>"
