"""Per-process state: callback delivery for blocking clients, and handling of fork and interpreter exit.

Blocking clients have no event loop, so losses and events are queued in the process's inbox. A
blocking call dispatches them while it waits and when it returns. Once a callback is registered, a
dedicated thread does so instead.
"""

from __future__ import annotations

import atexit
import contextlib
import os
import threading
import time
from collections.abc import Callable
from contextvars import Context
from typing import TYPE_CHECKING, NoReturn
from weakref import WeakSet

from quorlock import _quorlock
from quorlock._environment._greenlets import (
    WaitReadable,
    park_if_forked,
    until_readable,
    wait_in_process,
)
from quorlock._environment._platform import after_fork
from quorlock._option_types import DEFAULT_CLOSE_TIMEOUT_SECONDS
from quorlock._quorlock import NativeBridge, NativeCall, NativeClient
from quorlock._runtime._events import all_metrics, dispatch, suppress_metric_errors
from quorlock._runtime._stopping import ClientStop
from quorlock.errors import QuorlockError

if TYPE_CHECKING:
    from quorlock._telemetry._spans import LockTracer

# The maximum waits at interpreter exit: for locks to be released, for the callback thread, and for
# threads that are blocked in the engine.
_CLOSE_SECONDS = 0.1
_CALLBACK_SECONDS = 0.05
_WAITING_SECONDS = 0.15
# The maximum wait for the callback thread to record queued events as metrics, and the polling interval.
_FLUSH_SECONDS = 1.0
_FLUSH_POLL_SECONDS = 0.0005


class Inbox:
    """The queue of losses, events and credential requests for this process's blocking clients."""

    def __init__(self) -> None:
        self.bridge = NativeBridge()
        self._pid = os.getpid()
        self._is_stopped = False
        # Incremented before and after the thread dispatches a batch, so it is odd during a batch.
        self._steps = 0
        self._thread: threading.Thread | None = None
        # Reentrant, because a signal handler may use a client while the thread is starting.
        self._starting = threading.RLock()

    def dispatch(self) -> None:
        """Dispatches the queued notifications, unless the callback thread does so."""
        if self._thread is None:
            dispatch(self.bridge.drain())

    def start(self) -> None:
        """Starts the callback thread, unless it is already running.

        It is a daemon thread, so that it does not keep the program alive. The exit handler stops it
        before the interpreter is finalized.
        """
        if self._thread is not None:
            return
        with self._starting:
            thread = threading.Thread(target=self._run, name="quorlock-callbacks", daemon=True)
            if self._thread is not None:
                return
            self._thread = thread
            try:
                # On free-threaded builds, the thread would inherit and keep the caller's context.
                Context().run(thread.start)
            except BaseException:
                # If a signal handler raised, the thread may have started anyway.
                if thread not in threading.enumerate():
                    self._thread = None
                raise

    def _run(self) -> None:
        until = until_readable()
        with contextlib.suppress(QuorlockError):
            while self._wait(until):
                self._steps += 1
                dispatch(self.bridge.drain())
                self._steps += 1
        park_if_forked(self._pid)

    def flush(self) -> None:
        """Waits briefly until the callback thread has dispatched the notifications queued so far."""
        self.dispatch()
        if self._thread is None or self._thread.ident == threading.get_ident():
            return
        deadline = time.monotonic() + _FLUSH_SECONDS
        is_empty = self.bridge.is_empty()
        steps = self._steps
        # Wait for the batch in progress, and for one more if notifications are queued.
        target = steps + steps % 2 + (0 if is_empty else 2)
        while self._steps < target and not self._is_stopped and time.monotonic() < deadline:
            if self.bridge.is_empty() and self._steps % 2 == 0:
                return
            time.sleep(_FLUSH_POLL_SECONDS)

    def _wait(self, until: WaitReadable | None) -> bool:
        """Waits until there may be notifications. Returns `False` once the inbox is stopped."""
        if until is None:
            return self.bridge.wait()
        return wait_in_process(self._pid, self.bridge, until) and not self._is_stopped

    def stop(self) -> None:
        """Stops the callback thread."""
        self._is_stopped = True
        self.bridge.close()
        if self._thread is not None and self._thread.is_alive():
            self._thread.join(_CALLBACK_SECONDS)

    @property
    def threads(self) -> set[threading.Thread]:
        """The callback thread, or an empty set if it was not started."""
        return set() if self._thread is None else {self._thread}


# Keyed by process ID, because some forks, such as uWSGI's, do not run Python's fork hooks.
_inboxes: dict[int, Inbox] = {}
_clients: WeakSet[_Closable] = WeakSet()
# Clients and guards that the program may have dropped, each with a test of whether it is still needed.
_kept: dict[object, Callable[[], bool]] = {}


class _Closable:
    """The base class of clients, which are closed when the interpreter exits."""

    _native: NativeClient
    # Set by `quorlock.opentelemetry.instrument`.
    _tracer: LockTracer | None = None
    _closes_at_exit = True
    # The `time.monotonic()` by which the locks of collected guards have expired.
    _needed_until = 0.0

    def __init__(self) -> None:
        self._schedule_stop = ClientStop()
        _clients.add(self)
        drop_unneeded()

    def _keep_locks_at_exit(self) -> None:
        """Excludes this client from closing at exit, so that its locks stay until they expire."""
        self._closes_at_exit = False

    def _keep_for(self, seconds: float) -> None:
        """Keeps this client alive for `seconds`, and afterwards for as long as it holds a lock."""
        self._needed_until = max(self._needed_until, time.monotonic() + seconds)
        keep(self, self._is_needed)

    def _is_needed(self) -> bool:
        return time.monotonic() < self._needed_until or self._native.stats()["holding"] > 0

    def _close_blocking(self) -> None:
        """Closes this client and waits, without using an event loop. For a test's teardown."""
        call = self._native.close_now(DEFAULT_CLOSE_TIMEOUT_SECONDS)
        while call.wait() is ...:
            pass

    def __reduce__(self) -> NoReturn:
        raise TypeError(
            "a client and its locks cannot be pickled or copied, because they have connections. "
            "Create a client in each process, at module level or in the pool's initializer"
        )


def keep(subject: object, is_needed: Callable[[], bool]) -> None:
    """Keeps `subject` alive until `stop_keeping`, or until `drop_unneeded` finds it unneeded."""
    _kept[subject] = is_needed


def stop_keeping(subject: object) -> None:
    """Ends the effect of `keep`, if it was called for `subject`."""
    _kept.pop(subject, None)


def drop_unneeded() -> None:
    """Lets go of the kept objects that are no longer needed. Call it before creating another one."""
    for subject, is_needed in _kept.copy().items():
        if not is_needed():
            stop_keeping(subject)


def inbox() -> Inbox:
    """Returns this process's inbox."""
    pid = os.getpid()
    # Never reuse the parent's inbox. Another thread may have held its mutexes during the fork.
    return _inboxes.get(pid) or _inboxes.setdefault(pid, Inbox())


def flush_events() -> None:
    """Brings this process's metrics up to date, if it has any. Call it before a scrape or an exit."""
    in_use = [each for reference in all_metrics.valuerefs() if (each := reference()) is not None]
    if in_use and (current_inbox := _inboxes.get(os.getpid())) is not None:
        current_inbox.flush()
    for metrics in in_use:
        with suppress_metric_errors:
            metrics.write_gauges()


def _after_fork() -> None:
    _inboxes.clear()
    _quorlock.after_fork()


def _at_exit() -> None:
    current_inbox = _inboxes.get(os.getpid())
    own_threads = {threading.current_thread()}
    if current_inbox is not None:
        own_threads |= current_inbox.threads
    others = set(threading.enumerate()) - own_threads
    with contextlib.suppress(KeyboardInterrupt):
        wait_for_confirmations()
    # A daemon thread may still be working under a lock. If there is one, let all locks expire.
    if not others:
        _close_all()
    flush_events()
    if current_inbox is not None:
        current_inbox.stop()
    _quorlock.leave(_WAITING_SECONDS)


def wait_for_confirmations() -> None:
    """Waits for a limited time until the nodes have confirmed all published and finished jobs."""
    for call in _quorlock.flush():
        with contextlib.suppress(QuorlockError):
            while call.wait() is ...:
                pass


def _close_all() -> None:
    deadline = time.monotonic() + _CLOSE_SECONDS
    closing: list[NativeCall] = []
    # The garbage collector removes a client from `_clients` before a guard's finalizer can keep it.
    for client in {*_clients, *_kept.copy()}:
        if not isinstance(client, _Closable) or not client._closes_at_exit:
            continue
        with contextlib.suppress(QuorlockError):
            closing.append(client._native.close_now(_CLOSE_SECONDS))
    for call in closing:
        if time.monotonic() < deadline:
            with contextlib.suppress(QuorlockError):
                while call.wait() is ... and time.monotonic() < deadline:
                    pass


after_fork(_after_fork)
atexit.register(_at_exit)
