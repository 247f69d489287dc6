"""Runs the engine's fence statements with the application's SQL function."""

from __future__ import annotations

import asyncio
import dis
import functools
import inspect
import weakref
from collections.abc import Coroutine
from typing import TYPE_CHECKING, Any, cast

from quorlock._completion import _done_ids
from quorlock._runtime._events import logger
from quorlock.errors import AlreadyDoneError, QuorlockError, invalid

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable
    from types import CodeType

    from quorlock._operations._base_guard import Holding

# The number of exceptions that are read from a chain of causes.
_CAUSES_MAX = 5

NOT_AWAITED = "was not awaited, so the transaction was not fenced, and may have committed. Add `await`"

# The functions that return no result, but have shown that they run their statements.
_verified: weakref.WeakSet[CodeType] = weakref.WeakSet()


def fence(guard: Holding, execute: Callable[[str], object], **options: Any) -> None:
    """Runs the statements with a blocking function."""
    if (pending := _Run(guard, execute, **options).advance()) is not None:
        if inspect.iscoroutine(pending):
            pending.close()
        raise invalid(
            "fence.execute",
            "is asynchronous, so it runs no statement in a blocking call. "
            "Use AsyncClient and `await guard.fence(...)`",
        )


def start_async(
    guard: Holding, execute: Callable[[str], object], **options: Any
) -> Coroutine[Any, Any, None]:
    """Runs the statements of a blocking function now, and returns a coroutine for an async function.

    Blocking code is therefore fenced even without `await`. An async function gets only the first
    statement, which records nothing, until the coroutine is awaited.
    """
    run = _Run(guard, execute, **options)
    run.unverified = _unverified_code(execute)
    first = run.advance()

    async def fence() -> None:
        pending = first
        if pending is not None:
            guard._unawaited_fences -= 1
            report.detach()
        while pending is not None:
            try:
                result = await pending
                # An `async def` function can return the driver's coroutine without awaiting it.
                while isinstance(result, Coroutine):
                    result = await cast("Awaitable[object]", result)
            except Exception as error:
                pending = run.advance(error)
            else:
                run.note_result(result)
                pending = run.advance()

    coroutine = fence()
    if first is not None:
        guard._unawaited_fences += 1
        report = weakref.finalize(coroutine, logger.error, "fence %r %s", guard.resource, NOT_AWAITED)
    return coroutine


def _unverified_code(execute: object) -> CodeType | None:
    """Returns the code of a function, method or partial function that has not been verified yet."""
    while isinstance(execute, functools.partial):
        execute = cast("object", execute.func)
    if inspect.ismethod(execute):
        execute = execute.__func__
    if inspect.isfunction(execute) and execute.__code__ not in _verified:
        # A function that awaits something has not forgotten to, and may be a test's wrapper of a mock.
        is_awaiting = dis.opmap["GET_AWAITABLE"] in execute.__code__.co_code[::2]
        return None if is_awaiting else execute.__code__
    return None


class _Run:
    """One call of `guard.fence()`."""

    unverified: CodeType | None = None
    """The code of a function that may have dropped an async driver's coroutine."""

    def __init__(
        self,
        guard: Holding,
        execute: Callable[[str], object],
        *,
        dialect: str = "postgresql",
        done: str | None = None,
        unless_done: str | None = None,
        snapshot: str = "warn",
    ) -> None:
        _check_function(execute)
        _done_ids.check("fence.done", done)
        _done_ids.check("fence.unless_done", unless_done)
        self._execute, self._done, self._job_id = execute, done, done or unless_done or ""
        self._job = job = _done_ids.current_job()
        self._verifying: CodeType | None = None
        self._cause: Exception | None = None
        # A transaction that is retried with the same ID does not make its job a batch.
        in_job = None if job is None else (job.name, None if job.first_id == done else job.first_id)
        self._native = guard._native.start_fence(dialect, done, unless_done, snapshot, in_job)

    def advance(self, failure: Exception | None = None) -> Awaitable[object] | None:
        """Runs statements until one returns an awaitable, and returns that. Returns `None` at the end.

        `failure` is the error of the previous awaitable.
        """
        while (statement := self._next_statement(failure)) is not None:
            try:
                result, failure = self._execute(statement), None
            except Exception as error:
                failure = error
            else:
                if inspect.isawaitable(result):
                    return result
                self.note_result(result)
        # An expected failure's traceback would keep the caller's frames alive in a reference cycle.
        self._cause = failure = None
        if self._verifying is not None:
            _verified.add(self._verifying)
        if self._job is not None and self._job.first_id is None:
            self._job.first_id = self._done
        return None

    def note_result(self, result: object) -> None:
        """Makes a function that returns nothing show that it runs its statements."""
        if result is None and self.unverified is not None:
            self._verifying = self.unverified
            self._native.verify_caller()
        self.unverified = None

    def _next_statement(self, failure: Exception | None) -> str | None:
        if failure is not None:
            self._cause = failure
        try:
            return self._native.next_statement(None if failure is None else _describe(failure))
        except (QuorlockError, asyncio.CancelledError) as error:
            explained = error
        if failure is not None and isinstance(explained, asyncio.CancelledError):
            # The application must handle this failure as usual, as it would a deadlock.
            raise failure
        if isinstance(explained, AlreadyDoneError):
            _done_ids.note_repeat(explained, self._job_id, stops_batch=self._native.stops_batch())
        raise explained from self._cause


def _check_function(execute: Callable[[str], object]) -> None:
    # A sqlite3 connection is callable, but calling it only prepares the statement.
    is_function = callable(execute) and not hasattr(type(execute), "cursor")
    if not is_function:
        raise invalid(
            "fence.execute",
            "must be a function that runs one SQL statement, such as cursor.execute, "
            f"but is a {type(execute).__name__}",
        )


def _describe(error: BaseException | None) -> str:
    """Returns the messages and codes of `error` and of the errors that it wraps, one on each line."""
    parts: list[object] = []
    for _ in range(_CAUSES_MAX):
        if error is None:
            break
        parts += [error, *(getattr(error, name, "") for name in ("sqlstate", "pgcode", "errno"))]
        # The first argument of a MySQL driver's error is the error number.
        parts += [number for number in error.args[:1] if isinstance(number, int)]
        error = error.__cause__
    return "\n".join(map(str, parts)).encode(errors="replace").decode()
