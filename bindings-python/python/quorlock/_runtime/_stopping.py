"""Stops the calls of schedules that have not started their job, so that a replica can exit."""

import asyncio
import contextlib
import sys
import threading
import time
from collections.abc import Callable

from quorlock._quorlock import NativeClient

__all__: list[str] = []

# At exit, a call gets this many seconds to start, so that a script can submit a job to a pool and end.
_EXIT_GRACE = 1.0
# With takeover off, a stopped call that may hold its lock gets this many seconds to start its job.
_WINNER_GRACE = 2.0
_POLL_SECONDS = 0.05


class Stopped(BaseException):
    """Cancels a waiting call. Like other cancellations, it is not an `Exception`."""


class ClientStop:
    """Whether one client may still start scheduled jobs. A signal handler may set it."""

    def __init__(self) -> None:
        self.is_set = False
        self.waiters: dict[asyncio.Future[object], Callable[[], None]] = {}

    def set(self) -> None:
        """Stops the waiting calls and all later calls."""
        self.is_set = True
        for future, cancel in self.waiters.copy().items():
            # The loop may be closed already.
            with contextlib.suppress(RuntimeError):
                future.get_loop().call_soon_threadsafe(cancel)


class Stop:
    """Whether one call may still start its job."""

    def __init__(self, client: ClientStop) -> None:
        self._client = client
        self._started = time.monotonic()
        self._engine: NativeClient | None = None
        self._cancel_at: float | None = None

    def spare_winner(self, engine: NativeClient) -> None:
        """Delays the cancellation while `engine` holds a lock, for at most `_WINNER_GRACE` seconds.

        With takeover off, the engine records the firing between acquiring the lock and returning the
        guard. No replica runs the job if the call is cancelled after that record. The engine reports
        only how many locks it holds, so the time limit covers a client that holds unrelated locks.
        """
        self._engine = engine

    def is_automatic(self) -> bool:
        """Returns whether a stopped call was stopped by the exit, and not by `stop_schedules`."""
        return not self._client.is_set

    def is_set(self) -> bool:
        """Returns whether the call must not start its job."""
        if self._client.is_set:
            return True
        return _is_exit_waiting_for_pool() and time.monotonic() - self._started > _EXIT_GRACE

    def check(self) -> None:
        """Raises `Stopped` if the call must be cancelled now."""
        if self.is_set() and not self._may_have_won():
            raise Stopped

    def watch(self, future: asyncio.Future[object], cancel_call: Callable[[], None]) -> None:
        """Makes a stop cancel the engine call of `future`, and fail `future` with `Stopped`."""

        def cancel() -> None:
            if future.done():
                return
            if self._may_have_won():
                future.get_loop().call_later(_POLL_SECONDS, cancel)
            else:
                cancel_call()
                future.set_exception(Stopped())

        self._client.waiters[future] = cancel
        future.add_done_callback(self._client.waiters.pop)
        if self.is_set():
            cancel()

    def _may_have_won(self) -> bool:
        if self._engine is None:
            return False
        if self._cancel_at is None:
            self._cancel_at = time.monotonic() + _WINNER_GRACE
        return time.monotonic() < self._cancel_at and self._engine.stats()["holding"] > 0


def _is_exit_waiting_for_pool() -> bool:
    """Returns whether the interpreter is exiting, and this thread belongs to a `ThreadPoolExecutor`.

    Python joins these threads before it runs `atexit` handlers, and has no public way to detect that.
    Other threads are not stopped, because a program may run in them after its main thread has returned.
    """
    if not getattr(threading, "_SHUTTING_DOWN", False):
        return False
    pool_threads = getattr(sys.modules.get("concurrent.futures.thread"), "_threads_queues", ())
    return threading.current_thread() in pool_threads
