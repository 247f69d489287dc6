"""Sends the rows of a blocking bulk call.

The caller's thread sends one row after another, like a plain loop. If `threads` allows extra threads,
each sends a row only while the caller's thread and all earlier extra threads are stalled in a send.
"""

from __future__ import annotations

import contextlib
import os
import threading
import time
from collections import deque
from contextvars import copy_context
from typing import TYPE_CHECKING

from quorlock._bulk._rows import Job, NotSent, Rows
from quorlock._environment._greenlets import park_if_forked
from quorlock._environment._platform import can_run_threads
from quorlock._operations._sending import warn_of_short_ticket
from quorlock._quorlock import NativeCall, NativeGuard
from quorlock.errors import ForkedProcessError, QuorlockError, excerpt, invalid
from quorlock.guard import Guard
from quorlock.options import Span

if TYPE_CHECKING:
    from quorlock.client import Client

WINDOW_MAX = 64

# The call holds locks for about this many seconds of sends, so that no lock expires before its send.
_WINDOW_SECONDS = 0.1
# The weight of the latest send in the average duration.
_SMOOTHING = 0.25
_STALL_SECONDS = 1.0
_POLL_SECONDS = 0.05


def send_rows(
    client: Client, rows: Rows, wait: Span | None, threads: int, window_max: int = WINDOW_MAX
) -> None:
    """Publishes `rows`, and returns when every send has returned. `threads` includes the caller's."""
    if type(threads) is not int or threads < 1:
        raise invalid("threads", f"must be an integer of at least 1, but is {excerpt(repr(threads))}")
    client._ready()
    _Call(client, rows, wait, threads if can_run_threads() else 1, window_max).run()


class _RowGuard(Guard):
    """A guard whose confirmation runs while the thread sends the next rows."""

    _confirmation: NativeCall | None = None

    def _confirm_sent(self) -> None:
        self._confirmation = self._native.confirm_sent()
        self._mark_detached()

    def wait_for_confirmation(self) -> None:
        if (call := self._confirmation) is not None:
            try:
                self._run(lambda: call)
            except QuorlockError as error:
                warn_of_short_ticket(error)


class _Call:
    """The state that the threads of one call share. The caller's thread has rank 0."""

    def __init__(
        self, client: Client, rows: Rows, wait: Span | None, threads: int, window_max: int
    ) -> None:
        self._client, self._rows, self._wait = client, rows, wait
        self._threads_max, self._window_max = threads, window_max
        self._native = client._native.bulk_publisher(wait=wait)
        self._pid, self._context = os.getpid(), copy_context()
        # Held while a thread reads rows or waits for the engine, and never during a send.
        self._polling = threading.Lock()
        self._ready: deque[tuple[int, NativeGuard, Job]] = deque()
        # The engine learns of finished sends in groups, so that their successors' claims share writes.
        self._finished: deque[tuple[int, _RowGuard]] = deque()
        self._reported_at = time.monotonic()
        self._wants_rows = True
        self._is_over = threading.Event()
        self._send_seconds, self._last_send_seconds = _WINDOW_SECONDS, 0.0
        # The time at which the current send of each rank started.
        self._sending: dict[int, float] = {}
        self._threads: list[threading.Thread] = []
        self._interruption: BaseException | None = None

    def run(self) -> None:
        try:
            while not self._is_over.is_set():
                self._step(0)
        finally:
            if self._pid == os.getpid():
                self._close()
        if self._interruption is not None:
            raise self._interruption

    def _close(self) -> None:
        self._is_over.set()
        self._native.close()
        with self._polling:
            releases = [native.abandon for _, native, _ in self._ready]
        # Start all releases before waiting for any of them.
        for release in releases:
            release()
        for release in releases:
            with contextlib.suppress(QuorlockError):
                self._client._run(release)
        for thread in self._threads:
            thread.join()
        self._report_finished()

    def _report_finished(self) -> None:
        self._reported_at = time.monotonic()
        # Resize the window first, because the engine replaces each finished row immediately.
        window = _WINDOW_SECONDS / max(self._send_seconds, _WINDOW_SECONDS / self._window_max)
        self._native.set_window(round(window) + len(self._sending))
        # Another thread can empty the queue at any time.
        with contextlib.suppress(IndexError):
            while True:
                index, guard = self._finished.popleft()
                self._native.finish(index)
                guard.wait_for_confirmation()

    def _step(self, rank: int) -> bool:
        """Sends one row, or waits for the engine. Returns `False` if the thread has nothing to do."""
        with self._polling:
            if self._is_over.is_set():
                return False
            if not self._ready:
                return self._poll(rank)
            if rank == len(self._threads) < self._threads_max - 1:
                self._start_thread(rank + 1)
            self._sending[rank] = started = time.monotonic()
            index, native, job = self._ready.popleft()
        guard = _RowGuard(self._client, native)
        try:
            if self._last_send_seconds * 2 > native.time_to_send():
                # The earlier sends have slowed down, so this lock would expire before its job is sent.
                self._client._run(native.abandon)
                again = self._client._run(self._rows.acquire_again, job, self._wait)
                if again is None:
                    raise NotSent
                guard = _RowGuard(self._client, again)
            self._rows.succeed(index, guard._send(job.send))
        except Exception as error:
            self._rows.fail(index, error)
        finally:
            del self._sending[rank]
            self._finished.append((index, guard))
        if self._pid != os.getpid():
            raise ForkedProcessError(
                "this call started before a fork, and continues only in the parent process"
            )
        now = time.monotonic()
        self._last_send_seconds = now - started
        seconds = min(self._last_send_seconds, _WINDOW_SECONDS)
        self._send_seconds += (seconds - self._send_seconds) * _SMOOTHING
        # Another thread may be waiting for this row. The engine also needs the progress of slow sends,
        # to renew the locks of the rows behind them.
        if self._polling.locked() or now - self._reported_at > 2 * _WINDOW_SECONDS:
            self._report_finished()
        return True

    def _poll(self, rank: int) -> bool:
        """Waits for the engine. Returns `False` if it needs rows that this thread may not read."""
        self._report_finished()
        may_read = rank == 0 or self._rows.is_in_memory
        if self._wants_rows and may_read:
            self._native.add(self._rows.read())
        self._wants_rows, steps = self._client._run(self._native.next)
        self._ready.extend(self._rows.apply(steps))
        if not steps and not self._wants_rows:
            self._is_over.set()
        return bool(steps) or may_read

    def _start_thread(self, rank: int) -> None:
        # The caller joins the thread. It is a daemon so that a second Ctrl-C can still end the process.
        context = self._context.copy()
        thread = threading.Thread(
            target=context.run, args=(self._stand_by, rank), name="quorlock-publish", daemon=True
        )
        try:
            thread.start()
        except RuntimeError:
            # The interpreter is exiting, or the process has reached its thread limit.
            self._threads_max = rank
        else:
            self._threads.append(thread)

    def _stand_by(self, rank: int) -> None:
        try:
            while not self._is_over.is_set():
                park_if_forked(self._pid)
                now = time.monotonic()
                latest = max(self._sending.get(earlier, now) for earlier in range(rank))
                if now - latest < _STALL_SECONDS:
                    self._is_over.wait(latest + _STALL_SECONDS - now)
                elif not self._step(rank):
                    self._is_over.wait(_POLL_SECONDS)
        except BaseException as error:
            self._interruption = self._interruption or error
            self._is_over.set()
            self._native.close()
        park_if_forked(self._pid)
