"""Work that runs in the background: futures, pool results, threads, greenlets and processes.

Types are tested with `type()`. `isinstance` would evaluate lazy proxies and accept mocks.
"""

import asyncio.subprocess
import concurrent.futures
import contextlib
import os
import subprocess
import sys
import threading
import time
from collections.abc import Callable
from typing import Any, TypeAlias, cast

from quorlock._completion._outcomes import outcome_of
from quorlock._environment._greenlets import park_if_forked
from quorlock._holding._retention import Hold

__all__: list[str] = []

Poll: TypeAlias = Callable[[Any], "bool | None"]
"""Returns `None` while the work is running, and afterwards whether it succeeded."""

_POLL_SECONDS = 0.01


class Baseline:
    """What was already running when a locked function was called."""

    def __init__(self) -> None:
        self._threads = threading.enumerate()
        self._time = time.monotonic()

    def includes(self, work: Any) -> bool:
        """Returns whether `work` is known to be older than the call."""
        if issubclass(type(work), threading.Thread):
            return any(thread is work for thread in self._threads)
        pid = getattr(work, "pid", None)
        return isinstance(pid, int) and _minimum_age(pid) > time.monotonic() - self._time


def _minimum_age(pid: int) -> float:
    """Returns a lower bound for the age of a process in seconds. Only Linux provides it."""
    if sys.platform == "linux":
        with contextlib.suppress(OSError, ValueError, IndexError):
            with open(f"/proc/{pid}/stat", "rb") as stat:
                ticks = int(stat.read().rpartition(b")")[2].split()[19])
            # Some sandboxes report 0 for every process.
            if ticks > 0:
                started_by = (ticks + 1) / os.sysconf("SC_CLK_TCK")
                return time.clock_gettime(time.CLOCK_BOOTTIME) - started_by
    return 0.0


def is_future(kind: type) -> bool:
    """Returns whether `kind` has the interface of `concurrent.futures.Future`."""
    return _has(kind, "add_done_callback", "done")


def has_failed(future: Any) -> bool:
    """Returns whether `future`, which must be done, has failed or was cancelled."""
    # `is_future` accepts objects that do not report their outcome.
    if not (hasattr(future, "cancelled") and hasattr(future, "exception")):
        return False
    if future.cancelled():
        return True
    error = _exception_of(future)
    return error is not None and outcome_of(error) != "succeeded"


def is_pending_or_failed(value: Any) -> bool:
    """Returns whether `value` is a future or a pool result that has not succeeded. Never raises.

    Reads only the local state of known classes. The methods of any other class, including a subclass,
    can do I/O. For example, `done()` of a Google Cloud operation sends a request.
    """
    kind = type(cast("object", value))
    with contextlib.suppress(Exception):
        if issubclass(kind, (concurrent.futures.Future, asyncio.Future)):
            error = value._exception
            is_failed = error is not None and outcome_of(error) != "succeeded"
            return is_failed or bool(value._state != "FINISHED")
        names = {f"{base.__module__}.{base.__name__}" for base in kind.__mro__}
        if "kafka.future.Future" in names:
            return not value.is_done or value.exception is not None
        if names & {"multiprocessing.pool.ApplyResult", "billiard.pool.ApplyResult"}:
            return not (value._event.is_set() and value._success)
    return False


def _exception_of(future: Any) -> Any:
    # asyncio's `exception()` would suppress the log entry for an unretrieved exception.
    error = future._exception if asyncio.isfuture(future) else None
    return future.exception() if error is None else error


def hold_until_done(future: Any, hold: Hold) -> None:
    """Finishes `hold` when `future` is done."""

    def on_done(_: object) -> None:
        succeeded = has_run = False
        try:
            if not future.cancelled():
                error = _exception_of(future)
                succeeded = error is None
                if error is not None and hold.guard.due is not None:
                    outcome = outcome_of(error)
                    succeeded, has_run = outcome == "succeeded", outcome != "interrupted"
        except Exception:
            pass
        finally:
            hold.finish(succeeded, has_run=has_run)

    try:
        future.add_done_callback(on_done)
    except BaseException:
        hold.finish(False)
        raise


def poll_of(kind: type[object]) -> Poll | None:
    """Returns the function that polls work of type `kind`, or `None` for other types."""
    if issubclass(kind, subprocess.Popen):
        return lambda process: _succeeded(process.poll())
    if issubclass(kind, asyncio.subprocess.Process):
        return lambda process: _succeeded(process.returncode)
    # By name, because billiard copies these classes and greenlet may not be installed.
    names = {base.__name__ for base in kind.__mro__}
    if "ApplyResult" in names:
        return _poll_pool_result
    if "greenlet" in names:
        return lambda greenlet: getattr(greenlet, "exception", None) is None if greenlet.dead else None
    if "BaseProcess" in names and hasattr(kind, "sentinel"):
        return _poll_process
    if _has(kind, "is_alive", "join"):
        return lambda thread: None if thread.is_alive() is True else True
    return None


def hold_while_running(polled: list[tuple[Poll, Any]], hold: Hold) -> None:
    """Finishes `hold` when all work in `polled` has ended. One thread polls all of it.

    Work that is running when the lock is lost counts as failed, but keeps the lock until its deadline.
    """

    def wait_while(condition: Callable[[], bool]) -> list[bool | None]:
        outcomes: list[bool | None] = []
        for poll, work in polled:
            while (outcome := poll_safely(poll, work)) is None and condition():
                time.sleep(_POLL_SECONDS)
                park_if_forked(hold.pid)
            outcomes.append(outcome)
        return outcomes

    def watch() -> None:
        succeeded = has_run = False
        try:
            outcomes = wait_while(lambda: hold.guard.loss is None)
            succeeded = all(outcomes)
            retained = hold.retain() if None in outcomes else None
            # A pool result that is still not ready was cancelled by terminating its pool.
            has_run = None not in outcomes and all(
                work.ready() for poll, work in polled if poll is _poll_pool_result
            )
        finally:
            hold.finish(succeeded, has_run=has_run)
        if retained is not None:
            try:
                wait_while(lambda: retained.time_to_deadline() > 0)
            finally:
                retained.abandon()

    threading.Thread(target=watch, name="quorlock-result", daemon=True).start()


def poll_safely(poll: Poll, work: Any) -> bool | None:
    """Works like `poll(work)`, and also accepts a closed process."""
    try:
        return poll(work)
    except ValueError:
        # A multiprocessing process that was joined and closed.
        return True


def _poll_pool_result(result: Any) -> bool | None:
    if result.ready():
        return bool(result.successful())
    # A result of a terminated pool never becomes ready.
    return False if getattr(getattr(result, "_pool", None), "_state", None) == "TERMINATE" else None


def _poll_process(process: Any) -> bool | None:
    from multiprocessing.connection import wait

    # `is_alive()` would reap the process, which races with a `join()` in another thread.
    if not wait([process.sentinel], 0):
        return None
    popen = process._popen
    if popen is None or popen.returncode is not None:
        return popen is None or popen.returncode == 0
    if sys.platform == "linux":
        # This reads the exit status without reaping. It fails for the child of a fork server.
        with contextlib.suppress(ChildProcessError):
            status = os.waitid(os.P_PID, popen.pid, os.WEXITED | os.WNOHANG | os.WNOWAIT)
            return None if status is None else status.si_status == 0
    # Let a concurrent `join()` read the exit status first.
    time.sleep(_POLL_SECONDS)
    return not process.exitcode


def _succeeded(returncode: int | None) -> bool | None:
    return None if returncode is None else returncode == 0


def _has(kind: type[object], *methods: str) -> bool:
    return all(callable(getattr(kind, method, None)) for method in methods)
