"""Keeps a guard's lock after its block has ended, until the work that it started has finished."""

import contextlib
import os
import threading
from typing import Any

from quorlock.errors import LeaseLostError

__all__: list[str] = []


def end_span(native: object) -> None:
    """Ends the span of a guard from the engine, if the guard is traced and its release was started."""
    if (on_released := getattr(native, "on_released", None)) is not None:
        on_released()


class Retention:
    """The unfinished work of one guard. Thread-safe."""

    def __init__(self) -> None:
        # Reentrant, because a finalizer may finish a piece of work at any point.
        self._mutex = threading.RLock()
        self._pending: set[object] = set()
        # A second native guard, which keeps the lock if the first one is released explicitly.
        self._share: Any = None
        self._is_deferred = False
        self._has_failed = False
        self._began_after_loss = False

    def add(self, guard: Any, job_work: Retention | None) -> Hold:
        """Registers one piece of work, even if the lock was lost.

        Raises:
            LeaseLostError: The lock was lost, and its deadline has passed.
            NotHeldError: The guard was released or detached.
        """
        token = object()
        with self._mutex:
            with contextlib.suppress(LeaseLostError):
                guard.check()
            if self._share is None:
                # If there is nothing left to keep, `reenter` raises the reason.
                self._share = guard._native.retain() or guard._native.reenter()
                self._share.begin_work()
                # A schedule's run may cancel its background work.
                self._has_failed &= guard.due is None
                self._began_after_loss = guard.loss is not None
            self._pending.add(token)
        return Hold(guard, self, token, job_work)

    def is_pending(self) -> bool:
        """Returns whether any work is still running."""
        with self._mutex:
            return bool(self._pending)

    def awaits_outcome(self) -> bool:
        """Returns whether work is running, and no block has left the job's outcome to that work."""
        with self._mutex:
            return bool(self._pending) and not self._is_deferred

    def has_succeeded(self) -> bool:
        """Returns whether all work has ended successfully."""
        with self._mutex:
            return not self._pending and not self._has_failed

    def has_failed(self) -> bool:
        """Returns whether any work has failed or was cancelled."""
        return self._has_failed

    def fail(self) -> None:
        """Records that the work must not count as done."""
        self._has_failed = True

    def mark_failed(self) -> None:
        """Makes the release record the run of a schedule as failed, if the work ends last."""
        with self._mutex:
            if self._share is not None:
                self._share.mark_failed()

    def defer_release(self) -> bool:
        """Takes over the guard's release and returns `True`, if any work is pending."""
        with self._mutex:
            self._is_deferred = bool(self._pending)
            return self._is_deferred

    def finish(self, guard: Any, token: object, succeeded: bool) -> None:
        """Ends one piece of work. After the last one, starts the release without waiting for it."""
        with self._mutex:
            if token not in self._pending:
                return
            self._pending.remove(token)
            self._has_failed |= not succeeded
            if self._pending:
                return
            natives = [self._share, guard._native] if self._is_deferred else [self._share]
            self._share = None
            guard._is_releasing = self._is_deferred
            for native in natives:
                if self._has_failed or self._began_after_loss:
                    native.abandon()
                else:
                    native.finish()
                    end_span(native)
        guard._wake_waiters()


class Hold:
    """One piece of work that keeps a lock."""

    def __init__(
        self, guard: Any, retention: Retention, token: object, job_work: Retention | None
    ) -> None:
        self.guard = guard
        self._retention = retention
        self._token = token
        self._job_work = job_work
        self.pid = os.getpid()

    def retain(self) -> Any:
        """Returns a native guard that keeps a lost lock after `finish`, or `None` if it has expired."""
        return self._retention._share.retain()

    def finish(self, succeeded: bool, *, has_run: bool = False) -> None:
        """Reports the end of the work. Only the first call counts.

        `has_run` means that the work was not cancelled or interrupted. A schedule records such work
        even if it failed, or every replica would repeat the failure in turn. The engine never records
        a firing whose lock was lost.
        """
        if self.pid != os.getpid():
            # A forked child does not hold the lock, and may have inherited a locked mutex.
            return
        if not succeeded and self._job_work is not None:
            self._job_work.fail()
        is_failed_run = not succeeded and has_run and self.guard.due is not None
        if is_failed_run:
            self.guard._mark_failed()
        self._retention.finish(self.guard, self._token, succeeded or is_failed_run)
