"""Runs the engine's fence statements with the application's SQL function."""

from __future__ import annotations

import contextlib
import inspect
from typing import TYPE_CHECKING

from quorlock.errors import invalid

if TYPE_CHECKING:
    from collections.abc import Callable, Generator

    from quorlock._quorlock import NativeGuard

# The number of exceptions that are read from a chain of causes.
_CAUSES_MAX = 5


def fence(
    native: NativeGuard, execute: Callable[[str], object], dialect: str, done: str | None
) -> None:
    """Runs the statements with a blocking function."""
    _check_function(execute)
    for statement in native.fence_statements(dialect, done):
        with _explaining(native, statement):
            result = execute(statement)
        if inspect.isawaitable(result):
            if inspect.iscoroutine(result):
                result.close()
            raise invalid(
                "fence.execute",
                "is asynchronous, so it runs no statement in a blocking call. "
                "Use AsyncClient and `await guard.fence(...)`",
            )


async def fence_async(
    native: NativeGuard, execute: Callable[[str], object], dialect: str, done: str | None
) -> None:
    """Runs the statements with an asynchronous or a blocking function."""
    _check_function(execute)
    for statement in native.fence_statements(dialect, done):
        with _explaining(native, statement):
            if inspect.isawaitable(result := execute(statement)):
                await result


def _check_function(execute: Callable[[str], object]) -> None:
    # A sqlite3 connection is callable, but calling it only prepares the statement.
    is_function = callable(execute) and not hasattr(type(execute), "cursor")
    if not is_function:
        raise invalid(
            "fence.execute",
            "must be a function that runs one SQL statement, such as cursor.execute, "
            f"but is a {type(execute).__name__}",
        )


@contextlib.contextmanager
def _explaining(native: NativeGuard, statement: str) -> Generator[None]:
    """Replaces a database error with Quorlock's error, if the engine recognises it."""
    try:
        yield
    except Exception as error:
        explained = native.fence_error(statement, _describe(error))
        if explained is None:
            raise
        raise explained from error


def _describe(error: BaseException | None) -> str:
    """Returns the messages and SQLSTATE codes of `error` and of the errors that it wraps."""
    parts: list[object] = []
    for _ in range(_CAUSES_MAX):
        if error is None:
            break
        parts += [error, getattr(error, "sqlstate", ""), getattr(error, "pgcode", "")]
        error = error.__cause__
    return "\n".join(map(str, parts)).encode(errors="replace").decode()
