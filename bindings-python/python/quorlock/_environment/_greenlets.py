"""Cooperative waiting under gevent and eventlet, where a blocking call would stall all greenlets.

The libraries are looked up in `sys.modules`, so programs that do not use them never import them.
"""

import contextlib
import os
import sys
import threading
from collections.abc import Callable
from concurrent.futures import Future
from importlib import import_module
from typing import Any, TypeAlias

from quorlock._quorlock import NativeBridge, NativeCall
from quorlock.errors import ForkedProcessError

WaitReadable: TypeAlias = Callable[[int], object]

_EVENTLET_POLL_SECONDS = 0.5
_STOP_POLL_SECONDS = 0.05


class _WaitExpired(Exception):
    """Ends one wait. It is a separate class, so that the application's timeouts are not caught."""


def until_readable() -> WaitReadable | None:
    """Returns a function that yields to other greenlets until a descriptor is readable.

    Returns `None` if threads are not monkey-patched.
    """
    gevent = sys.modules.get("gevent.monkey")
    if gevent is not None and gevent.is_module_patched("threading"):
        until: WaitReadable = import_module("gevent.socket").wait_read
        return until
    eventlet = sys.modules.get("eventlet.patcher")
    if eventlet is not None and eventlet.is_monkey_patched("thread"):
        return _wait_with_eventlet
    return None


def with_check(until: WaitReadable, check: Callable[[], None]) -> WaitReadable:
    """Returns a version of `until` that returns periodically, and calls `check` before each wait."""

    def wait(descriptor: int) -> None:
        check()
        if until is _wait_with_eventlet:
            until(descriptor)
            return
        with contextlib.suppress(_WaitExpired):
            import_module("gevent.socket").wait_read(descriptor, _STOP_POLL_SECONDS, _WaitExpired())

    return wait


def _wait_with_eventlet(descriptor: int) -> None:
    # A forked child shares eventlet's epoll instance, and can remove the parent's descriptor from it.
    # After the timeout, the caller registers the descriptor again.
    with contextlib.suppress(_WaitExpired):
        import_module("eventlet.hubs").trampoline(
            descriptor, read=True, timeout=_EVENTLET_POLL_SECONDS, timeout_exc=_WaitExpired
        )


def wait_in_process(pid: int, bridge: NativeBridge, until: WaitReadable) -> bool:
    """Waits until `bridge` may have items. Returns `False` in any process other than `pid`.

    Greenlets survive a fork. A child that drained the bridge would consume its parent's wake-up.
    """
    if pid == os.getpid():
        until(bridge.fileno())
    return pid == os.getpid()


def park_if_forked(pid: int) -> None:
    """Permanently suspends a background greenlet that this process has inherited from process `pid`.

    Under gevent, an inherited `Thread` that returns prints a `KeyError` from `threading`.
    """
    if pid != os.getpid() and until_readable() is not None:
        threading.Event().wait()


def wait_cooperatively(call: NativeCall, until: WaitReadable) -> Any:
    """Waits cooperatively for the result of `call`. An exception cancels the call."""
    pid, bridge = os.getpid(), NativeBridge()
    future: Future[Any] = Future()
    number = bridge.begin(call, future)
    try:
        while not future.done():
            if not wait_in_process(pid, bridge, until):
                raise ForkedProcessError(
                    "this call started before a fork, and continues only in the parent process"
                )
            bridge.drain()
        return future.result()
    except BaseException:
        if pid == os.getpid():
            bridge.cancel(number)
        raise
    finally:
        bridge.close()
        # Break the cycle of future, exception and frame, which would keep the caller's guards alive.
        del future
