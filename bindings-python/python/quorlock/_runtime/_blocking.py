"""Runs the engine's calls for the blocking client."""

import asyncio
from collections.abc import Callable
from functools import partial
from typing import Any

from quorlock._environment._greenlets import until_readable, wait_cooperatively, with_check
from quorlock._environment._platform import can_run_threads
from quorlock._quorlock import NativeBridge, NativeCall
from quorlock._runtime._events import Reporter
from quorlock._runtime._loop import blocked_loops
from quorlock._runtime._process import Inbox, _Closable, inbox
from quorlock._runtime._stopping import Stop
from quorlock.errors import InvalidArgumentError

__all__ = ["_Blocking"]


class _Blocking(_Closable):
    """The base class of `Client`. Blocks the calling thread until the engine has a result."""

    _allow_on_loop: bool
    _inbox: Inbox
    _reporter: Reporter

    def _ready(self) -> None:
        """Prepares a blocking call: rejects an event loop's thread, and reattaches after a fork."""
        loop = None if self._allow_on_loop else asyncio._get_running_loop()
        if loop is not None and loop not in blocked_loops:
            raise InvalidArgumentError(
                "this blocking call would stall the asyncio event loop on this thread. "
                "Run the call in another thread with asyncio.to_thread(), or use AsyncClient. "
                "If blocking is acceptable, as in a notebook, pass allow_on_loop=True to Client"
            )
        current = inbox()
        if self._inbox is not current:
            self._inbox = current
            self._native.attach(current.bridge)
        if (self._reporter.is_observed or self._reporter.has_credentials) and can_run_threads():
            self._inbox.start()
        self._reporter.prepare_call(self._native)

    def _run(
        self,
        begin: Callable[..., NativeCall],
        *arguments: Any,
        subject: object = None,
        stop: Stop | None = None,
        **options: Any,
    ) -> Any:
        """Starts an engine call with `begin`, and blocks until it has a result.

        If the call can return a guard, pass its lock, job, schedule or ticket as `subject` for tracing.
        Setting `stop` cancels the call and raises `Stopped`.
        """
        if subject is not None and (tracer := self._tracer) is not None:
            return tracer.trace(subject, partial(self._run, begin, *arguments, stop=stop, **options))
        self._ready()
        call = begin(*arguments, **options)
        until = until_readable()
        try:
            if until is not None:
                return wait_cooperatively(
                    call, until if stop is None else with_check(until, stop.check)
                )
            while (value := call.wait()) is ...:
                # Log warnings, such as an unreachable node, while the call still waits.
                self._inbox.dispatch()
                if stop is not None:
                    stop.check()
        except BaseException:
            call.cancel()
            raise
        finally:
            if not self._inbox.bridge.is_empty():
                self._inbox.dispatch()
        return value

    def _notification_bridge(self) -> NativeBridge:
        """Starts the callback thread, so that losses are reported promptly. Returns its bridge."""
        self._inbox.start()
        return self._inbox.bridge
