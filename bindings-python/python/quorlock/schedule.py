"""Scheduled jobs for the blocking client."""

from __future__ import annotations

import contextlib
import functools
import time
from collections.abc import Callable
from datetime import datetime
from typing import TYPE_CHECKING, Any, Literal

from quorlock._completion._outcomes import outcome_of
from quorlock._holding import _scopes
from quorlock._quorlock import NativeFiring, NativeGuard
from quorlock._results._deferred_results import hold_for
from quorlock._runtime._stopping import Stop, Stopped
from quorlock._schedules import _firings, _scheduled_calls
from quorlock.errors import QuorlockError
from quorlock.guard import Guard
from quorlock.options import Span, callback_of, flag_of
from quorlock.schedule_run import ScheduleRun

if TYPE_CHECKING:
    from quorlock.client import Client

__all__ = ["Schedule"]


class Schedule:
    """A recurring job that runs on one replica per firing. Create it with `Client.schedule`.

    A firing is one planned run of the job. A schedule has no timer: the scheduler on every replica
    calls `run` for each firing. Runs of one schedule never overlap, because each run holds the mutex
    with the schedule's name.

    Examples:
        >>> from datetime import datetime, timezone
        >>> from quorlock import Client
        >>> client = Client(["memory://schedule-doc"])
        >>> report = client.schedule("report")
        >>> planned = datetime.now(timezone.utc)
        >>> report.run(lambda guard, due: print("sending"), planned)
        sending
        True
        >>> report.run(lambda guard, due: print("sending"), planned)
        False
        >>> client.close()
        True
    """

    def __init__(
        self,
        client: Client,
        name: str,
        window: Span | None = None,
        takeover: bool | None = None,
        retention: Span | None = None,
        overlap: Literal["wait", "skip", "latest"] | None = None,
    ) -> None:
        self._client = client
        self._name = name
        self._settings = (window, takeover, retention, overlap)
        self._has_takeover = takeover is not False
        self._native = client._native.schedule(
            name, window=window, takeover=takeover, retention=retention, overlap=overlap
        )

    @property
    def name(self) -> str:
        """The schedule's name."""
        return self._name

    def run(
        self,
        work: Callable[[Guard, datetime], object],
        due: datetime | None = None,
        *,
        wait: Span | None = None,
        ttl: Span | None = None,
        hold_max: Span | None = None,
        on_lost: Callable[[Guard], object] | None = None,
        inspect_result: bool = True,
    ) -> bool:
        """Calls `work(guard, due)` unless the firing has already run. Returns whether `work` ran.

        If another replica is running the job, waits for the outcome, and takes over if that replica
        dies. If `work` raises an `Exception` or calls `sys.exit`, the firing counts as run and the
        exception propagates. Exit status 0 counts as success. After `KeyboardInterrupt`, an exit from
        a signal handler or `Guard.abandon`, another replica takes over. Also returns `False` if
        `overlap` skips the firing, and after `Client.stop_schedules`.

        Args:
            work: The job. It receives the guard and the firing's due time in UTC.
            due: The time for which the scheduler planned this firing, with a time zone. It must be the
                same on every replica. Default: the current time, rounded down to the window. That
                requires the schedule's `window`, unless an APScheduler job makes the call.
            wait: The maximum time in seconds to wait for another run. Default: until the firing is
                older than the schedule's `retention`, at most 7 days. The client's `wait` does not
                apply.
            ttl: How long the lease lasts without renewal, in seconds. A takeover takes about this long.
            hold_max: The maximum duration of a run in seconds. A longer run loses its lock and counts
                as failed. Default: no limit.
            on_lost: Called with the guard if the lock is lost.
            inspect_result: Whether running work in the result, such as a future, keeps the lock.

        Raises:
            LeaseLostError: The lock was lost during the run. Another replica may repeat the firing.
            LockTimeoutError: Another run was still in progress after `wait`.
            LockContendedError: Another run is in progress, and `wait` is zero.
            QuorumUnavailableError: Too few nodes responded, either before the run or when it was
                recorded.
            InvalidArgumentError: An argument is invalid. For example, `due` has no time zone, or is
                more than `retention` in the past or future. `field` names the argument. Also raised
                if an enclosing call or `with` block holds the schedule's mutex, unless `wait` is zero.
            ClientClosedError: The client was closed.
        """
        options = _firings.RunOptions(wait, ttl, hold_max, on_lost, inspect_result)
        options.check(self._client, self._name, work, is_async=False)
        try:
            return self._run_firing(_firings.firing_of(self, due), work, options)
        except Stopped:
            _firings.log_stopped(self._name)
            return False

    def resume(
        self,
        work: Callable[[Guard, datetime], object],
        *,
        wait: Span | None = None,
        ttl: Span | None = None,
        hold_max: Span | None = None,
        on_lost: Callable[[Guard], object] | None = None,
        inspect_result: bool = True,
    ) -> int:
        """Runs the firings that were started or waiting, but never finished. Returns how many ran here.

        Call it at start-up, after the scheduler has started, so that a deployment cannot lose a firing.
        It runs the firings oldest first, like `run`. If another replica is running one of them, this
        call waits and can take over, so make it in a separate thread. With takeover off, it returns 0.

        If a firing raises an `Exception` or exits, the remaining firings still run, and the first
        failure then propagates. See `run` for the arguments and the other errors.

        Raises:
            ConfigError: The ACL of the nodes denies access to the run history.
        """
        options = _firings.RunOptions(wait, ttl, hold_max, on_lost, inspect_result)
        options.check(self._client, self._name, work, is_async=False)
        stop = Stop(self._client._schedule_stop)
        runs = 0
        errors: list[BaseException] = []
        due_times: list[float] = []
        try:
            stop.check()
            due_times = self._client._run(self._native.unfinished, time.time(), stop=stop, wait=wait)
            for due in due_times:
                try:
                    runs += self._run_firing(self._native.firing(due, time.time()), work, options)
                except BaseException as error:
                    if outcome_of(error) == "interrupted":
                        raise
                    errors.append(error)
        except Stopped:
            if stop.is_automatic() and not due_times:
                _firings.warn_of_unread_history(self._name)
            _firings.log_stopped(self._name)
        _firings.raise_first(self._name, errors)
        return runs

    def run_now(
        self,
        work: Callable[[Guard, datetime], object],
        *,
        wait: Span | None = None,
        ttl: Span | None = None,
        hold_max: Span | None = None,
        on_lost: Callable[[Guard], object] | None = None,
        inspect_result: bool = True,
    ) -> None:
        """Calls `work(guard, due)` now, in addition to the planned firings. `due` is the current time.

        The call waits for a run in progress. It appears in `last_run`, but does not count as a planned
        firing, and no replica repeats it if it is interrupted. See `run` for the arguments and errors.

        Raises:
            ClientClosedError: The client was closed, or its schedules were stopped.
        """
        options = _firings.RunOptions(wait, ttl, hold_max, on_lost, inspect_result)
        options.check(self._client, self._name, work, is_async=False)
        try:
            self._run_firing(self._native.manual_firing(time.time()), work, options)
        except Stopped:
            raise _firings.stopped_error(self._name) from None

    def unfinished(self) -> list[datetime]:
        """Returns the due times of the firings that `resume` would run, oldest first and in UTC.

        Another replica may be running one of them. To drop a firing, use the command
        `quorlock discard`. See `last_run` for the errors.
        """
        return _firings.due_times_of(self._client._run(self._native.unfinished, time.time(), wait=0))

    def last_run(self) -> ScheduleRun | None:
        """Returns the latest run on any replica, or `None` if the nodes have no record of a run.

        The run of a firing does not count if a newer firing has already started.

        Raises:
            QuorumUnavailableError: Too few nodes responded.
            ConfigError: The ACL of the nodes denies access to the run history.
            ClientClosedError: The client was closed.
        """
        return ScheduleRun._from_native(self._client._run(self._native.last_run))

    def is_done(self, due: datetime | None = None) -> bool:
        """Returns whether the firing at `due` has run. Default: the firing of the current window.

        A result of `False` can be outdated immediately, because another replica may finish at any time.

        Raises:
            QuorumUnavailableError: Too few nodes responded.
            InvalidArgumentError: `due` has no time zone, or is more than `retention` in the past or
                future.
            ClientClosedError: The client was closed.
        """
        done: bool = self._client._run(_firings.firing_of(self, due).is_done)
        return done

    def _begin(self, firing: NativeFiring, options: _firings.RunOptions) -> NativeGuard | None:
        """Returns a guard if this call runs `firing`. Raises `Stopped` if the replica stops first."""
        stop = Stop(self._client._schedule_stop)
        stop.check()
        if not self._has_takeover:
            stop.spare_winner(self._client._native)
        try:
            native: NativeGuard | None = self._client._run(
                firing.begin, subject=self, stop=stop, **options.for_begin()
            )
            # With takeover off, the firing is already recorded, so no other replica would run it.
            if native is not None and self._has_takeover and stop.is_set():
                self._client._run(native.abandon)
                raise Stopped
        except Stopped:
            if stop.is_automatic() or not self._has_takeover:
                last_run = None
                with contextlib.suppress(QuorlockError):
                    last_run = self.last_run()
                _firings.warn_unless_run(self._name, _firings.due_of(firing), last_run)
            raise
        return native

    def _run_firing(
        self,
        firing: NativeFiring,
        work: Callable[[Guard, datetime], object],
        options: _firings.RunOptions,
    ) -> bool:
        """Returns whether `work` ran. Raises `Stopped` if the replica stops before `work` starts."""
        native = self._begin(firing, options)
        if native is None:
            return False
        guard = Guard(self._client, native, options.on_lost)
        guard._due = due = _firings.due_of(firing)
        raised: BaseException | None = None
        has_failed = False
        try:
            with guard:
                scope_token = _scopes.begin(guard)
                try:
                    hold_for(work(guard, due), guard, inspect_result=options.inspect_result)
                except BaseException as error:
                    if (outcome := outcome_of(error)) == "interrupted":
                        raise
                    # The block must end normally, or every replica would repeat the job in turn.
                    raised, has_failed = error, outcome == "failed"
                    if has_failed:
                        guard._mark_failed()
                finally:
                    _scopes.end(scope_token)
        except QuorlockError as error:
            # If `work` abandoned the guard, the missing record is intended.
            if not guard._is_abandoned or guard.loss is not None:
                if not has_failed:
                    raise
                # The engine records a run that exceeds `hold_max` as failed.
                if guard.loss != "hold_limit":
                    _firings.log_unrecorded(self._name, due, error)
        if raised is not None:
            raise raised
        return True

    def _decorator(self, **options: Any) -> Callable[[Any], Any]:
        """Returns the decorator of `Client.scheduled`. `options` are passed to `run`."""
        callback_of("on_lost", options["on_lost"])
        flag_of("inspect_result", options["inspect_result"])

        def wrap(function: Any) -> Any:
            schedule_of = _firings.schedule_by_call(
                self._name, function, lambda name: Schedule(self._client, name, *self._settings)
            )

            job = _scheduled_calls.Job(self._client, function)

            @functools.wraps(function)
            def once_per_firing(*args: Any, **kwargs: Any) -> Any:
                result = None

                def work(guard: Guard, due: datetime) -> object:
                    nonlocal result
                    result = function(*args, **kwargs)
                    return result

                with job.call(args, kwargs) as request:
                    schedule = schedule_of(args, kwargs)
                    if request is None:
                        schedule.run(work, **options)
                    elif request.action == "resume":
                        request.resumed += schedule.resume(work, **options)
                    else:
                        schedule.run_now(work, **options)
                return result

            return job.mark(once_per_firing)

        return lambda function: _firings.decorated(function, wrap, is_async=False)

    def __repr__(self) -> str:
        return f"<{type(self).__name__} {self._name!r}>"
