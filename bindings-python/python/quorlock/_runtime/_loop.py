"""Connects the engine's thread to asyncio. Each event loop has one bridge, which all clients share."""

from __future__ import annotations

import asyncio
import sys
import threading
from collections.abc import Iterable
from functools import partial
from typing import TYPE_CHECKING, Any, cast
from weakref import ref

from quorlock._environment._platform import after_fork, watch
from quorlock._quorlock import NativeBridge, NativeCall, NativeGuard
from quorlock._runtime._events import dispatch
from quorlock._runtime._stopping import Stop

if TYPE_CHECKING:
    from quorlock._telemetry._spans import LockTracer

_SUPPORTED = "It supports asyncio, uvloop, and AnyIO with the asyncio backend."

_threads = threading.local()
# The bridges of all threads, so that any running loop can clean up after a closed one.
# Iterate over `copy()`, which is atomic without the GIL. `tuple(_bridges)` is not.
_bridges: set[LoopBridge] = set()
# The loops that a direct call of a synchronous job is blocking. `Client` accepts calls on them.
blocked_loops: list[asyncio.AbstractEventLoop] = []


def _after_fork() -> None:
    global _threads
    _threads = threading.local()
    _bridges.clear()


after_fork(_after_fork)


class LoopBridge:
    """Delivers the results of engine calls to one event loop.

    The loop watches one descriptor, except on Windows. If several calls finish while the loop is busy,
    it wakes once and resolves all of their futures.
    """

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self.native = NativeBridge()
        self.loop = ref(loop)
        self._process_marker = _threads
        watch(loop, self.native, self._drain)

    def serves(self, loop: asyncio.AbstractEventLoop) -> bool:
        """Returns whether this is the bridge of `loop`, and was not inherited through a fork."""
        return self.loop() is loop and self._process_marker is _threads

    def has_ended(self) -> bool:
        """Returns whether the loop was closed or garbage-collected."""
        loop = self.loop()
        return loop is None or loop.is_closed()

    def close(self) -> None:
        """Dispatches pending notifications and frees the bridge. Call it after the loop has ended."""
        # The loop's tasks never resume, so a lock that was acquired for one would never be released.
        self.native.give_up()
        self._dispatch()
        self.native.close()

    def _drain(self) -> None:
        self._dispatch()
        if len(_bridges) > 1:
            _close_ended()

    def _dispatch(self) -> None:
        notifications = self.native.drain()
        if notifications:
            dispatch(notifications)

    async def run(
        self,
        call: NativeCall,
        tracer: LockTracer | None = None,
        subject: object = None,
        stop: Stop | None = None,
    ) -> Any:
        """Awaits the result of `call`. Cancellation at any point does not leak a lock.

        If the call can return a guard, pass the client's tracer, and the lock, job, schedule or ticket.
        Setting `stop` cancels the call and raises `Stopped`.
        """
        if tracer is not None:
            return await tracer.trace_async(subject, partial(self.run, call, stop=stop))
        future: asyncio.Future[Any] = asyncio.Future(loop=self.loop())
        number = self.native.begin(call, future)
        try:
            if stop is not None:
                stop.watch(future, partial(self.native.cancel, number))
            return await future
        except asyncio.CancelledError, GeneratorExit:
            # If the call is in progress, the engine rolls it back. If it has finished but was not
            # drained, the drain drops its result. If the future already has a result that this task
            # never received, the lock must be released here.
            self.native.cancel(number)
            if future.done() and not future.cancelled() and future.exception() is None:
                _abandon_guards(future.result())
            raise


def _abandon_guards(value: object) -> None:
    if isinstance(value, NativeGuard):
        # No work ran under the guard, so do not complete a run-once job or consume a ticket.
        value.abandon()
    elif isinstance(value, (tuple, list)):
        # The progress of a bulk call contains guards.
        for part in cast("Iterable[object]", value):
            _abandon_guards(part)


def running_loop() -> asyncio.AbstractEventLoop:
    """Returns the asyncio event loop that runs the caller.

    Raises:
        RuntimeError: The caller runs under Trio, or no asyncio event loop is running.
    """
    # Trio registers with sniffio. In guest mode an asyncio loop runs too, but a Trio task cannot
    # await its futures.
    sniffio = sys.modules.get("sniffio")
    if sniffio is not None and getattr(getattr(sniffio, "thread_local", None), "name", None) == "trio":
        raise RuntimeError(
            f"AsyncClient does not support Trio. {_SUPPORTED} Under Trio, use the blocking Client "
            "in a worker thread, with trio.to_thread.run_sync() or anyio.to_thread.run_sync()."
        )
    loop: asyncio.AbstractEventLoop | None = asyncio._get_running_loop()
    if loop is None:
        raise RuntimeError(
            f"AsyncClient found no running event loop. {_SUPPORTED} In other code, use Client."
        )
    return loop


def running_bridge() -> LoopBridge:
    """Returns the bridge of the running event loop."""
    loop = running_loop()
    bridge: LoopBridge | None = getattr(_threads, "bridge", None)
    if bridge is None or not bridge.serves(loop):
        bridge = _threads.bridge = _bridge_of(loop)
    return bridge


def _bridge_of(loop: asyncio.AbstractEventLoop) -> LoopBridge:
    """Finds or creates the bridge of `loop`, if it is not the one that this thread has cached."""
    for bridge in _bridges.copy():
        if bridge.serves(loop):
            return bridge
    created = LoopBridge(loop)
    _bridges.add(created)
    _close_ended()
    return created


def _close_ended() -> None:
    for bridge in _bridges.copy():
        if bridge.has_ended():
            _bridges.discard(bridge)
            bridge.close()
