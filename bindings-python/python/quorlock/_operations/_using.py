"""What `lock.using(...)` returns: a context manager that is also a decorator."""

from __future__ import annotations

import asyncio
import functools
import inspect
import threading
from collections.abc import AsyncGenerator, Awaitable, Callable, Generator
from types import TracebackType
from typing import TYPE_CHECKING, Any, TypeVar, cast

from quorlock._arguments._functions import calls_as, reject_task
from quorlock._holding._running import Baseline
from quorlock._holding._with_blocks import Entered, enter, leave
from quorlock._results._deferred_results import follow
from quorlock._results._generators import LockedAsyncGenerator, LockedGenerator, Reading
from quorlock.errors import invalid
from quorlock.options import flag_of

if TYPE_CHECKING:
    from quorlock.async_guard import AsyncGuard
    from quorlock.guard import Guard

__all__: list[str] = []

F = TypeVar("F", bound="Callable[..., Any]")


class _Decorator:
    def __init__(self, inspect_result: bool) -> None:
        self._inspect_result = flag_of("inspect_result", inspect_result)

    def __call__(self, function: F) -> F:
        """Returns `function` changed to acquire the lock for each call.

        Raises:
            InvalidArgumentError: The function would not run under the lock.
        """
        if issubclass(type(function), (staticmethod, classmethod)):
            method: Any = function
            return cast("F", type(method)(self(method.__func__)))
        if not callable(function):
            raise invalid("function", f"must be a function, but is a {type(function).__name__}")
        reject_task(function, "using")
        return cast("F", functools.wraps(function)(self._wrap(function)))

    def _wrap(self, function: Any) -> Callable[..., Any]:
        raise NotImplementedError

    def _result(self, result: Any, guard: Any) -> Any:
        return follow(result, guard, is_current=False) if self._inspect_result else result


class Using(_Decorator):
    """Holds a blocking lock for a `with` block, or for each call of a decorated function."""

    def __init__(self, acquire: Callable[[], Guard], inspect_result: bool) -> None:
        super().__init__(inspect_result)
        self._acquire = acquire
        self._entered: Entered[Guard] = []

    def __enter__(self) -> Guard:
        guard = self._acquire()
        enter(self._entered, threading.get_ident(), guard)
        return guard

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        leave(self._entered, threading.get_ident).__exit__(kind, error, traceback)

    def _wrap(self, function: Any) -> Callable[..., Any]:
        if calls_as(function, inspect.iscoroutinefunction, inspect.isasyncgenfunction):
            raise invalid(
                "function",
                "is async, and waiting for this lock would block the event loop. "
                "Use a lock of AsyncClient",
            )

        def generator(*args: Any, **kwargs: Any) -> Generator[Any, Any, Any]:
            with self._acquire() as guard:
                return (yield from LockedGenerator(function(*args, **kwargs), Reading(guard)))

        def plain(*args: Any, **kwargs: Any) -> Any:
            with self._acquire() as guard:
                guard._baseline = Baseline()
                return self._result(function(*args, **kwargs), guard)

        return generator if calls_as(function, inspect.isgeneratorfunction) else plain


class AsyncUsing(_Decorator):
    """Holds an async lock for an `async with` block, or for each call of a decorated function."""

    def __init__(self, acquire: Callable[[], Awaitable[AsyncGuard]], inspect_result: bool) -> None:
        super().__init__(inspect_result)
        self._acquire = acquire
        self._entered: Entered[AsyncGuard] = []

    async def __aenter__(self) -> AsyncGuard:
        guard = await self._acquire()
        enter(self._entered, asyncio.current_task(), guard)
        return guard

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        await leave(self._entered, asyncio.current_task).__aexit__(kind, error, traceback)

    def _wrap(self, function: Any) -> Callable[..., Any]:
        if calls_as(function, inspect.isgeneratorfunction):
            raise invalid(
                "function",
                "is a generator function, which cannot await this lock. "
                "Make it `async def`, or use a lock of Client",
            )

        async def generator(*args: Any, **kwargs: Any) -> AsyncGenerator[Any, Any]:
            async with await self._acquire() as guard:
                source = LockedAsyncGenerator(function(*args, **kwargs), Reading(guard))
                # Async generators have no `yield from`.
                step = source.asend(None)
                while True:
                    try:
                        item = await step
                    except StopAsyncIteration:
                        return
                    try:
                        step = source.asend((yield item))
                    except GeneratorExit:
                        await source.aclose()
                        raise
                    except BaseException as error:
                        step = source.athrow(error)

        async def coroutine(*args: Any, **kwargs: Any) -> Any:
            async with await self._acquire() as guard:
                guard._baseline = Baseline()
                result = function(*args, **kwargs)
                return self._result(await result if inspect.isawaitable(result) else result, guard)

        return generator if calls_as(function, inspect.isasyncgenfunction) else coroutine
