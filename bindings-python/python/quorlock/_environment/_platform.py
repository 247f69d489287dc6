"""The differences between platforms: fork hooks, threads, and how an event loop watches a bridge."""

import asyncio
import os
import sys
from collections.abc import Callable
from contextvars import Context

from quorlock._quorlock import NativeBridge


def can_run_threads() -> bool:
    """Returns `False` in the uWSGI process that forks the workers.

    uWSGI forks without Python's fork hooks. If another Python thread holds a mutex or the GIL at that
    moment, the worker inherits it locked and hangs.
    """
    uwsgi = sys.modules.get("uwsgi")
    if uwsgi is None or not hasattr(uwsgi, "masterpid"):
        return True
    # Without a master, `masterpid` returns 0, and the first process becomes a worker after it forks.
    return uwsgi.worker_id() != 0 or uwsgi.masterpid() not in (0, os.getpid())


if sys.platform == "win32":
    import _thread
    import atexit
    import contextlib
    from weakref import ref

    from quorlock.errors import QuorlockError

    # Bridges that have a waiting thread, which must stop before the interpreter exits.
    _watched: set[NativeBridge] = set()

    def after_fork(hook: Callable[[], None]) -> None:
        """Does nothing, because Windows has no fork."""

    def watch(loop: asyncio.AbstractEventLoop, bridge: NativeBridge, drain: Callable[[], None]) -> None:
        """Makes `loop` call `drain` whenever the bridge has items, until the bridge is closed.

        The default loop cannot watch descriptors, so a thread waits instead. It bypasses `threading`,
        so that the exit handler does not mistake it for a thread that may hold a lock.
        """
        _watched.add(bridge)
        _thread.start_new_thread(_listen, (ref(loop), bridge, drain))

    def _listen(
        get_loop: Callable[[], asyncio.AbstractEventLoop | None],
        bridge: NativeBridge,
        drain: Callable[[], None],
    ) -> None:
        is_drained = _thread.allocate_lock()

        def drain_and_resume() -> None:
            try:
                drain()
            finally:
                is_drained.release()

        # A closed loop raises `RuntimeError`.
        with contextlib.suppress(QuorlockError, RuntimeError, SystemExit):
            while bridge.wait():
                loop = get_loop()
                if loop is None:
                    break
                is_drained.acquire()
                loop.call_soon_threadsafe(drain_and_resume, context=Context())
                del loop
                # Wait until the loop has drained the bridge.
                with is_drained:
                    pass
        _watched.discard(bridge)

    @atexit.register
    def _at_exit() -> None:
        for bridge in list(_watched):
            bridge.close()

else:

    def after_fork(hook: Callable[[], None]) -> None:
        """Registers `hook` to run in each forked child."""
        os.register_at_fork(after_in_child=hook)

    def watch(loop: asyncio.AbstractEventLoop, bridge: NativeBridge, drain: Callable[[], None]) -> None:
        """Makes `loop` call `drain` whenever the bridge has items."""
        # Use an empty context. The loop would otherwise keep the first caller's context permanently.
        Context().run(loop.add_reader, bridge.fileno(), drain)
