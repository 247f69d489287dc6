"""Cooperative waiting under gevent and eventlet, where a blocking call would stall all greenlets.

The libraries are looked up in `sys.modules`, so programs that do not use them never import them.
"""

from __future__ import annotations

import sys
from collections.abc import Callable
from concurrent.futures import Future
from functools import partial
from importlib import import_module
from typing import TYPE_CHECKING, Any, TypeAlias

from quorlock._quorlock import NativeBridge

if TYPE_CHECKING:
    from quorlock._quorlock import NativeCall

WaitReadable: TypeAlias = Callable[[int], object]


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
        return partial(import_module("eventlet.hubs").trampoline, read=True)
    return None


def wait_cooperatively(call: NativeCall, until: WaitReadable) -> Any:
    """Waits cooperatively for the result of `call`. An exception cancels the call."""
    bridge = NativeBridge()
    future: Future[Any] = Future()
    number = bridge.begin(call, future)
    try:
        while not future.done():
            until(bridge.fileno())
            bridge.drain()
        return future.result()
    except BaseException:
        bridge.cancel(number)
        raise
    finally:
        bridge.close()
        # Break the cycle of future, exception and frame, which would keep the caller's guards alive.
        del future
