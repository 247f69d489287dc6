"""What belongs to one process: where threads hear callbacks, forks, and the interpreter's end.

Threads have no loop to call them back. Losses and events wait in the inbox; whoever calls a blocking
client next tells what is there, and where a callback was asked for, a thread of its own does.
"""

from __future__ import annotations

import atexit
import contextlib
import os
import threading
import time
from contextvars import Context
from typing import TYPE_CHECKING, NoReturn
from weakref import WeakSet

from quorlock import _quorlock
from quorlock._greenlets import until_readable
from quorlock._hearing import tell
from quorlock._platform import after_fork
from quorlock._quorlock import NativeBridge
from quorlock.errors import QuorlockError

if TYPE_CHECKING:
    from quorlock._greenlets import Until
    from quorlock._quorlock import NativeCall, NativeClient

# How long an interpreter that ends waits in all: for locks to be given back, for the callback
# thread, and for threads that wait for a lock.
_CLOSE_SECONDS = 0.1
_CALLBACK_SECONDS = 0.05
_WAITING_SECONDS = 0.15


class Inbox:
    """What threads of this process are to hear."""

    def __init__(self) -> None:
        self.bridge = NativeBridge()
        self._is_stopped = False
        self._thread: threading.Thread | None = None
        # Re-entrant, and not taken where the thread is there: a signal handler may use a client, too.
        self._starting = threading.RLock()

    def tell(self) -> None:
        """Tells what has come, unless a thread does."""
        if self._thread is None:
            tell(self.bridge.drain())

    def start(self) -> None:
        """Starts the thread that tells at once; it is there once per process.

        It is a daemon, because a thread that ends with the program must not keep it from ending;
        the exit handler stops it while the interpreter is whole.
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
                # Where a signal handler raised, it may have begun all the same.
                if thread not in threading.enumerate():
                    self._thread = None
                raise

    def _run(self) -> None:
        until = until_readable()
        with contextlib.suppress(QuorlockError):
            while self._waited(until):
                tell(self.bridge.drain())

    def _waited(self, until: Until | None) -> bool:
        """Waits until there may be something to tell; false once there will be nothing more."""
        if until is None:
            return self.bridge.wait()
        until(self.bridge.fileno())
        return not self._is_stopped

    def stop(self) -> None:
        """Ends the thread."""
        self._is_stopped = True
        self.bridge.close()
        if self._thread is not None and self._thread.is_alive():
            self._thread.join(_CALLBACK_SECONDS)

    @property
    def threads(self) -> set[threading.Thread]:
        """Its own thread, if there is one."""
        return set() if self._thread is None else {self._thread}


# By the process, for not every fork runs Python's hooks: that of uWSGI does not.
_inboxes: dict[int, Inbox] = {}
_clients: WeakSet[_Closable] = WeakSet()


class _Closable:
    """A client, to be closed when the interpreter ends."""

    _native: NativeClient

    def __init__(self) -> None:
        _clients.add(self)

    def _outlive(self) -> None:
        """Its locks are left to their ttl where the interpreter ends."""
        _clients.discard(self)

    def __reduce__(self) -> NoReturn:
        raise TypeError(
            "a client cannot be pickled or copied, nor what was made by it: it has connections; "
            "make one in each process, at the top of a module or in the initializer of a pool"
        )


def inbox() -> Inbox:
    """This process's inbox."""
    pid = os.getpid()
    # The parent's is not used any more: another thread may have held its locks at the fork.
    return _inboxes.get(pid) or _inboxes.setdefault(pid, Inbox())


def _after_fork() -> None:
    _inboxes.clear()
    _quorlock.after_fork()


def _at_exit() -> None:
    ours = _inboxes.get(os.getpid())
    mine = {threading.current_thread()}
    if ours is not None:
        mine |= ours.threads
    others = set(threading.enumerate()) - mine
    # A daemon thread still runs, perhaps under a lock: then every lock is left to its ttl.
    if not others:
        _close_all()
    if ours is not None:
        ours.stop()
    _quorlock.leave(_WAITING_SECONDS)


def _close_all() -> None:
    by = time.monotonic() + _CLOSE_SECONDS
    closing: list[NativeCall] = []
    for client in list(_clients):
        with contextlib.suppress(QuorlockError):
            closing.append(client._native.close(_CLOSE_SECONDS))
    for call in closing:
        if time.monotonic() < by:
            with contextlib.suppress(QuorlockError):
                while call.wait() is ... and time.monotonic() < by:
                    pass


after_fork(_after_fork)
atexit.register(_at_exit)
