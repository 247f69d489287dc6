"""The bridge of an event loop: one per loop, whatever number of clients uses it."""

from __future__ import annotations

import asyncio
import sys
import threading
from typing import Any
from weakref import ref

from quorlock._hearing import tell
from quorlock._platform import after_fork, watch
from quorlock._quorlock import NativeBridge, NativeCall, NativeGuard

_SUPPORTED = "It supports asyncio, uvloop, and AnyIO with the asyncio backend."

_threads = threading.local()
# Of all threads: a loop that has ended is noticed by any other that runs.
# Iterate over `copy()`, which is atomic without the GIL. `tuple(_bridges)` is not.
_bridges: set[LoopBridge] = set()


def _after_fork() -> None:
    global _threads
    _threads = threading.local()
    _bridges.clear()


after_fork(_after_fork)


class LoopBridge:
    """Runs calls of the engine for one loop.

    The loop watches one descriptor, where it can. However many calls end while it is busy, it wakes
    once and resolves all their futures in one go.
    """

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self.native = NativeBridge()
        self._loop = ref(loop)
        self._home = _threads
        watch(loop, self.native, self._drain)

    def serves(self, loop: asyncio.AbstractEventLoop) -> bool:
        """True where this is the bridge of ``loop``, in the process it was made in."""
        return self._loop() is loop and self._home is _threads

    def has_ended(self) -> bool:
        """True where its loop will never run again."""
        loop = self._loop()
        return loop is None or loop.is_closed()

    def close(self) -> None:
        """Frees it, once its loop has ended. What nobody has heard of is told here."""
        # Its tasks never run again: a lock that was won for one of them would be renewed for nobody.
        self.native.give_up()
        self._tell()
        self.native.close()

    def _drain(self) -> None:
        self._tell()
        if len(_bridges) > 1:
            _close_ended()

    def _tell(self) -> None:
        rest = self.native.drain()
        if rest:
            tell(rest)

    async def run(self, call: NativeCall) -> Any:
        """Awaits what ``call`` ends with. Cancelled at any point, it leaves nothing behind."""
        future: asyncio.Future[Any] = asyncio.Future(loop=self._loop())
        number = self.native.begin(call, future)
        try:
            return await future
        except (asyncio.CancelledError, GeneratorExit):
            # Three cases. Under way: the engine undoes it. Ended, not drained yet: the drain meets
            # a cancelled future and drops what was won. Drained, and the task was cancelled before
            # it resumed: the result is here, and nobody else will take it.
            self.native.cancel(number)
            if future.done() and not future.cancelled() and future.exception() is None:
                _give_back(future.result())
            raise


def _give_back(value: object) -> None:
    if isinstance(value, NativeGuard):
        # Nobody worked under it: a job that is done once, or that came with a ticket, is not done.
        value.abandon()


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
    """The bridge of a loop that this thread did not run last."""
    for bridge in _bridges.copy():
        if bridge.serves(loop):
            return bridge
    made = LoopBridge(loop)
    _bridges.add(made)
    _close_ended()
    return made


def _close_ended() -> None:
    for bridge in _bridges.copy():
        if bridge.has_ended():
            _bridges.discard(bridge)
            bridge.close()
