"""Scheduled jobs for the asyncio client."""

from __future__ import annotations

import contextlib
import functools
import inspect
import time
from collections.abc import Awaitable, Callable
from datetime import datetime
from typing import TYPE_CHECKING, Any, Literal

from quorlock._completion._outcomes import outcome_of
from quorlock._holding import _scopes
from quorlock._quorlock import NativeFiring, NativeGuard
from quorlock._results._deferred_results import hold_for
from quorlock._runtime._stopping import Stop, Stopped
from quorlock._schedules import _firings, _scheduled_calls
from quorlock.async_guard import AsyncGuard
from quorlock.errors import QuorlockError
from quorlock.options import Span, callback_of, flag_of
from quorlock.schedule_run import ScheduleRun

if TYPE_CHECKING:
    from quorlock.async_client import AsyncClient

__all__ = ["AsyncSchedule"]


class AsyncSchedule:
    """A recurring job that runs on one replica per firing, like `Schedule`.

    Create it with `AsyncClient.schedule`.
    """

    def __init__(
        self,
        client: AsyncClient,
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

    async def run(
        self,
        work: Callable[[AsyncGuard, datetime], Awaitable[object]],
        due: datetime | None = None,
        *,
        wait: Span | None = None,
        ttl: Span | None = None,
        hold_max: Span | None = None,
        on_lost: Callable[[AsyncGuard], object] | None = None,
        inspect_result: bool = True,
    ) -> bool:
        """Awaits `work(guard, due)` unless the firing has already run. Returns whether `work` ran.

        If the task is cancelled, another replica takes over. See `Schedule.run` for the arguments and
        errors.
        """
        options = _firings.RunOptions(wait, ttl, hold_max, on_lost, inspect_result)
        options.check(self._client, self._name, work, is_async=True)
        try:
            return await self._run_firing(_firings.firing_of(self, due), work, options)
        except Stopped:
            _firings.log_stopped(self._name)
            return False

    async def resume(
        self,
        work: Callable[[AsyncGuard, datetime], Awaitable[object]],
        *,
        wait: Span | None = None,
        ttl: Span | None = None,
        hold_max: Span | None = None,
        on_lost: Callable[[AsyncGuard], object] | None = None,
        inspect_result: bool = True,
    ) -> int:
        """Runs the firings that were started or waiting, but never finished. Returns how many ran here.

        Call it at start-up, after the scheduler has started. It waits for a firing that another replica
        is running, so run it in a separate task. See `Schedule.resume` for the arguments and errors.
        """
        options = _firings.RunOptions(wait, ttl, hold_max, on_lost, inspect_result)
        options.check(self._client, self._name, work, is_async=True)
        stop = Stop(self._client._schedule_stop)
        runs = 0
        errors: list[BaseException] = []
        due_times: list[float] = []
        try:
            stop.check()
            due_times = await self._client._ready().run(
                self._native.unfinished(time.time(), wait=wait), stop=stop
            )
            for due in due_times:
                try:
                    runs += await self._run_firing(self._native.firing(due, time.time()), work, options)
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

    async def run_now(
        self,
        work: Callable[[AsyncGuard, datetime], Awaitable[object]],
        *,
        wait: Span | None = None,
        ttl: Span | None = None,
        hold_max: Span | None = None,
        on_lost: Callable[[AsyncGuard], object] | None = None,
        inspect_result: bool = True,
    ) -> None:
        """Awaits `work(guard, due)` now, in addition to the planned firings.

        See `Schedule.run_now` for the arguments and errors.
        """
        options = _firings.RunOptions(wait, ttl, hold_max, on_lost, inspect_result)
        options.check(self._client, self._name, work, is_async=True)
        try:
            await self._run_firing(self._native.manual_firing(time.time()), work, options)
        except Stopped:
            raise _firings.stopped_error(self._name) from None

    async def unfinished(self) -> list[datetime]:
        """Returns the due times of the firings that `resume` would run. See `Schedule.unfinished`."""
        call = self._client._ready().run(self._native.unfinished(time.time(), wait=0))
        return _firings.due_times_of(await call)

    async def last_run(self) -> ScheduleRun | None:
        """Returns the latest run on any replica, or `None` if the nodes have no record of a run.

        Raises:
            QuorumUnavailableError: Too few nodes responded.
            ConfigError: The ACL of the nodes denies access to the run history.
            ClientClosedError: The client was closed.
        """
        return ScheduleRun._from_native(await self._client._ready().run(self._native.last_run()))

    async def is_done(self, due: datetime | None = None) -> bool:
        """Returns whether the firing at `due` has run. Default: the firing of the current window.

        A result of `False` can be outdated immediately, because another replica may finish at any time.

        Raises:
            QuorumUnavailableError: Too few nodes responded.
            InvalidArgumentError: `due` has no time zone, or is more than `retention` in the past or
                future.
            ClientClosedError: The client was closed.
        """
        firing = _firings.firing_of(self, due)
        done: bool = await self._client._ready().run(firing.is_done())
        return done

    async def _begin(self, firing: NativeFiring, options: _firings.RunOptions) -> NativeGuard | None:
        """Returns a guard if this call runs `firing`. Raises `Stopped` if the replica stops first."""
        stop = Stop(self._client._schedule_stop)
        stop.check()
        if not self._has_takeover:
            stop.spare_winner(self._client._native)
        try:
            native: NativeGuard | None = await self._client._ready().run(
                firing.begin(**options.for_begin()), self._client._tracer, self, stop
            )
            # With takeover off, the firing is already recorded, so no other replica would run it.
            if native is not None and self._has_takeover and stop.is_set():
                await self._client._ready().run(native.abandon())
                raise Stopped
        except Stopped:
            if stop.is_automatic() or not self._has_takeover:
                last_run = None
                with contextlib.suppress(QuorlockError):
                    last_run = await self.last_run()
                _firings.warn_unless_run(self._name, _firings.due_of(firing), last_run)
            raise
        return native

    async def _run_firing(
        self,
        firing: NativeFiring,
        work: Callable[[AsyncGuard, datetime], Awaitable[object]],
        options: _firings.RunOptions,
    ) -> bool:
        """Returns whether `work` ran. Raises `Stopped` if the replica stops before `work` starts."""
        native = await self._begin(firing, options)
        if native is None:
            return False
        guard = AsyncGuard(self._client, native, options.on_lost)
        guard._due = due = _firings.due_of(firing)
        raised: BaseException | None = None
        has_failed = False
        try:
            async with guard:
                scope_token = _scopes.begin(guard)
                try:
                    result = await _awaited(work(guard, due))
                    hold_for(result, guard, inspect_result=options.inspect_result)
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
        """Returns the decorator of `AsyncClient.scheduled`. `options` are passed to `run`."""
        callback_of("on_lost", options["on_lost"])
        flag_of("inspect_result", options["inspect_result"])

        def wrap(function: Any) -> Any:
            schedule_of = _firings.schedule_by_call(
                self._name, function, lambda name: AsyncSchedule(self._client, name, *self._settings)
            )

            job = _scheduled_calls.Job(self._client, function)

            @functools.wraps(function)
            async def once_per_firing(*args: Any, **kwargs: Any) -> Any:
                result = None

                async def work(guard: AsyncGuard, due: datetime) -> object:
                    nonlocal result
                    result = await _awaited(function(*args, **kwargs))
                    return result

                with job.call(args, kwargs) as request:
                    schedule = schedule_of(args, kwargs)
                    if request is None:
                        await schedule.run(work, **options)
                    elif request.action == "resume":
                        request.resumed += await schedule.resume(work, **options)
                    else:
                        await schedule.run_now(work, **options)
                return result

            return job.mark(once_per_firing)

        return lambda function: _firings.decorated(function, wrap, is_async=True)

    def __repr__(self) -> str:
        return f"<{type(self).__name__} {self._name!r}>"


async def _awaited(result: object) -> Any:
    """Returns the value of `result`. A lambda or a wrapper may return a value that is not awaitable."""
    return await result if inspect.isawaitable(result) else result
