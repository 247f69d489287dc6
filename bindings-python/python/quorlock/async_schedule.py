"""Scheduled jobs for the asyncio client."""

from __future__ import annotations

import functools
import inspect
from typing import TYPE_CHECKING, Any

from quorlock import _firings, _scopes
from quorlock._deferred_results import hold_for
from quorlock._mistakes import warn_of_milliseconds
from quorlock.async_guard import AsyncGuard
from quorlock.errors import QuorlockError
from quorlock.options import callback_of, flag_of

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable
    from datetime import datetime

    from quorlock.async_client import AsyncClient
    from quorlock.options import Span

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
    ) -> None:
        self._client = client
        self._name = name
        self._settings = (window, takeover, retention)
        self._native = client._native.schedule(
            name, window=window, takeover=takeover, retention=retention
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
        _firings.require_work(work, is_async=True)
        warn_of_milliseconds(ttl)
        callback_of("on_lost", on_lost)
        flag_of("inspect_result", inspect_result)
        _firings.reject_nested(self._client, self._name, wait)
        firing = _firings.firing_of(self._native, due)
        due = _firings.due_of(firing)
        native = await self._client._ready().run(
            firing.begin(wait=wait, ttl=ttl, hold_max=hold_max), self._client._tracer, self
        )
        if native is None:
            return False
        guard = AsyncGuard(self._client, native, on_lost)
        guard._due = due
        failure: Exception | None = None
        try:
            async with guard:
                scope_token = _scopes.begin(guard)
                try:
                    hold_for(await _awaited(work(guard, due)), guard, inspect_result=inspect_result)
                except Exception as error:
                    # The block must end normally, or every replica would repeat the failure in turn.
                    failure = error
                finally:
                    _scopes.end(scope_token)
        except QuorlockError as error:
            # If `work` abandoned the guard, the missing record is intended.
            if not guard._is_abandoned or guard.loss is not None:
                if failure is None:
                    raise
                _firings.log_unrecorded(self._name, due, error)
        if failure is not None:
            raise failure
        return True

    async def is_done(self, due: datetime | None = None) -> bool:
        """Returns whether the firing at `due` has run. Default: the firing of the current window.

        A result of `False` can be outdated immediately, because another replica may finish at any time.

        Raises:
            QuorumUnavailableError: Too few nodes responded.
            InvalidArgumentError: `due` has no time zone, or is more than `retention` in the past or
                future.
            ClientClosedError: The client was closed.
        """
        firing = _firings.firing_of(self._native, due)
        done: bool = await self._client._ready().run(firing.is_done())
        return done

    def _decorator(self, **options: Any) -> Callable[[Any], Any]:
        """Returns the decorator of `AsyncClient.scheduled`. `options` are passed to `run`."""
        callback_of("on_lost", options["on_lost"])
        flag_of("inspect_result", options["inspect_result"])

        def wrap(function: Any) -> Any:
            schedule_of = _firings.schedule_by_call(
                self._name, function, lambda name: AsyncSchedule(self._client, name, *self._settings)
            )

            @functools.wraps(function)
            async def once_per_firing(*args: Any, **kwargs: Any) -> Any:
                result = None

                async def work(guard: AsyncGuard, due: datetime) -> object:
                    nonlocal result
                    result = await _awaited(function(*args, **kwargs))
                    return result

                await schedule_of(args, kwargs).run(work, **options)
                return result

            return once_per_firing

        return lambda function: _firings.decorated(function, wrap, is_async=True)

    def __repr__(self) -> str:
        return f"<{type(self).__name__} {self._name!r}>"


async def _awaited(result: object) -> Any:
    """Returns the value of `result`. A lambda or a wrapper may return a value that is not awaitable."""
    return await result if inspect.isawaitable(result) else result
