"""Wrappers that run a generator or coroutine under a lock, one step at a time.

The age of a generator cannot be determined, so it may be shared. Only the wrapper expires.
"""

import contextlib
import threading
import weakref
from collections.abc import AsyncGenerator, Awaitable, Coroutine, Generator
from typing import Any

from quorlock._environment._greenlets import park_if_forked
from quorlock._holding import _holders, _scopes
from quorlock._holding._retention import Hold
from quorlock._runtime._events import logger
from quorlock.errors import NotHeldError, QuorlockError

__all__: list[str] = []

UNREAD_SECONDS = 10.0
"""Time that the caller has to start reading a returned generator."""


class Reading:
    """The progress of one generator or coroutine that runs under `guard`.

    Args:
        guard: The guard whose loss stops the generator.
        hold: Finished when the generator ends, or if reading does not start in time. `None` if
            the caller releases the guard.
        is_current: Whether `Guard.current()` returns `guard` during each step.
    """

    def __init__(self, guard: Any, hold: Hold | None = None, *, is_current: bool = False) -> None:
        self._guard = guard
        self._hold = hold
        self._is_current = is_current
        self._is_finished = False
        self.is_started = False
        # Acquired by the first step or by the timeout, whichever comes first.
        self._claim = threading.Lock()
        self._timer: threading.Timer | None = None
        if hold is not None:
            self._timer = threading.Timer(UNREAD_SECONDS, self._expire)
            self._timer.daemon = True
            self._timer.start()

    def error(self) -> QuorlockError | None:
        """Returns the reason why the next step must not run, or `None`."""
        if self._is_finished:
            return None
        if self._guard.loss is not None:
            try:
                self._guard.check()
            except QuorlockError as error:
                return error
        if not self.is_started:
            if not self._claim.acquire(blocking=False):
                text = self._unread()
                return NotHeldError(text, message=text, resource=self._guard.resource)
            self.is_started = True
            self._cancel_timer()
        return None

    @contextlib.contextmanager
    def step(self) -> Generator[None]:
        """Surrounds one step. An exception, including `StopIteration`, ends the reading."""
        scope_token = _scopes.begin(self._guard) if self._is_current else None
        # Each step can run on a different thread. Between steps, the reader does not hold the lock.
        _holders.record(self._guard)
        self._guard._is_in_step = True
        try:
            yield
        except BaseException as error:
            self.finish(isinstance(error, (StopIteration, StopAsyncIteration)))
            raise
        finally:
            self._guard._holder, self._guard._is_in_step = None, False
            if scope_token is not None:
                _scopes.end(scope_token)

    def finish(self, succeeded: bool) -> None:
        """Reports that the generator has ended or was dropped."""
        self._is_finished = True
        if self._hold is not None:
            self._hold.finish(succeeded)
        self._cancel_timer()

    def cancel(self) -> None:
        """Releases the lock of a generator that has not started, which then never can."""
        self._claim.acquire(blocking=False)
        if self._hold is not None:
            self._hold.finish(False)
        self._cancel_timer()

    def _cancel_timer(self) -> None:
        timer, self._timer = self._timer, None
        if timer is not None and timer is not threading.current_thread():
            timer.cancel()

    def _expire(self) -> None:
        assert self._hold is not None
        park_if_forked(self._hold.pid)
        if self._claim.acquire(blocking=False):
            logger.warning("%s", self._unread())
            self._hold.finish(False)

    def _unread(self) -> str:
        return (
            f"released the lock on {self._guard.resource!r}. The locked function returned an iterator "
            "or a coroutine, but the caller did not start reading or awaiting it within "
            f"{UNREAD_SECONDS:g} s. Use the result sooner, or finish the work inside the function"
        )


class _Wrapper:
    def __init__(self, source: Any, reading: Reading) -> None:
        self._source: Any = source
        self._reading = reading

    def __del__(self) -> None:
        # If this was the last reference, the generator's `finally` blocks run now, under the lock.
        self._source = None
        self._reading.finish(False)


class LockedGenerator(_Wrapper, Generator[Any, Any, Any]):
    """A generator that runs only while its lock is held."""

    def send(self, value: Any, /) -> Any:
        """Runs the next step. If the lock was lost, raises the error inside the generator."""
        error = self._reading.error()
        if error is not None:
            return self.throw(error)
        with self._reading.step():
            return self._source.send(value)

    def throw(self, *error: Any) -> Any:
        """Raises an exception inside the generator, unless reading has not started."""
        if not self._reading.is_started:
            return _closed(self).throw(*error)
        with self._reading.step():
            return self._source.throw(*error)

    def close(self) -> None:
        """Closes the generator and releases its lock."""
        with self._reading.step():
            self._source.close()
        self._reading.finish(True)

    def stop(self) -> None:
        """Works like `close`, but a generator that has not ended counts as failed."""
        with self._reading.step():
            self._source.close()
        self._reading.finish(False)


class LockedAsyncGenerator(_Wrapper, AsyncGenerator[Any, Any]):
    """An async generator that runs only while its lock is held."""

    async def asend(self, value: Any, /) -> Any:
        """Runs the next step. If the lock was lost, raises the error inside the generator."""
        error = self._reading.error()
        if error is not None:
            return await self.athrow(error)
        with self._reading.step():
            return await self._source.asend(value)

    async def athrow(self, *error: Any) -> Any:
        """Raises an exception inside the generator, unless reading has not started."""
        if not self._reading.is_started:
            return _closed(self).throw(*error)
        with self._reading.step():
            return await self._source.athrow(*error)

    async def aclose(self) -> None:
        """Closes the generator and releases its lock."""
        with self._reading.step():
            await self._source.aclose()
        self._reading.finish(True)

    async def stop(self) -> None:
        """Works like `aclose`, but a generator that has not ended counts as failed."""
        with self._reading.step():
            await self._source.aclose()
        self._reading.finish(False)


def _closed(wrapper: _Wrapper) -> Generator[Any, Any, Any]:
    """Releases the lock of an unstarted wrapper. Returns an empty generator to throw into."""
    wrapper._reading.cancel()
    return (item for item in range(0))


def locked_coroutine(source: Coroutine[Any, Any, Any], reading: Reading) -> Awaitable[Any]:
    """Returns a coroutine that awaits `source` under the lock."""

    async def run() -> Any:
        error = reading.error()
        if error is not None:
            source.close()
            reading.cancel()
            raise error
        with reading.step():
            result = await source
        # Raises if the lock was lost in the meantime.
        error = reading.error()
        reading.finish(error is None)
        if error is not None:
            raise error
        return result

    coroutine = run()
    weakref.finalize(coroutine, reading.finish, False).atexit = False
    return coroutine
