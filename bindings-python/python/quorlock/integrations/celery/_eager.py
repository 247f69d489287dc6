"""Ends a Celery task that `apply()` or `task_always_eager` runs in the caller's process."""

# pyright: basic
# Celery's type information is incomplete.

import contextlib
from collections.abc import Generator
from contextvars import ContextVar
from typing import Any

from celery import states
from celery.exceptions import Ignore
from celery.result import EagerResult

from quorlock.client import Client
from quorlock.integrations._rules._acquiring import release_unrun, run_blocking
from quorlock.integrations._rules._calls import allow_blocking

_retries: ContextVar[list[tuple[Client, str]]] = ContextVar("quorlock_eager_retries")


class EagerSkip(Ignore):  # type: ignore[misc]  # Celery has no types
    """Carries the error of a skipped task to `apply()`, so that Celery runs no error callback."""


def unwrap_skip(result: Any, *, propagates: bool) -> Any:
    """Returns the `result` of Celery's `apply`, with a failure in place of an `EagerSkip`."""
    if not isinstance(result, EagerResult) or not isinstance(result.result, EagerSkip):
        return result
    error = result.result.args[0]
    if propagates:
        raise error
    return EagerResult(result.id, error, states.FAILURE)


@contextlib.contextmanager
def releasing_unrun_retries() -> Generator[None]:
    """Releases the locks of the eager retries that have not run by the end of the block.

    Celery drops such a retry with `task_eager_propagates`, or if the task does not raise or return it.
    """
    retries: list[tuple[Client, str]] = []
    token = _retries.set(retries)
    try:
        yield
    finally:
        _retries.reset(token)
        for client, ticket in retries:
            with allow_blocking():
                run_blocking(release_unrun(client, ticket))


def remember_retry(client: Client, ticket: str) -> None:
    """Passes the ticket of an eager retry to the enclosing `releasing_unrun_retries`."""
    _retries.get([]).append((client, ticket))
