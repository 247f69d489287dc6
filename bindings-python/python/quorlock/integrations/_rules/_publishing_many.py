"""The bulk call of all queue adapters. Each row is sent in the same way as a single job."""

from collections.abc import Awaitable, Callable, Mapping, Sequence
from functools import partial
from typing import Any, TypeAlias, TypeVar

from quorlock._bulk import _asyncio, _blocking
from quorlock._bulk._rows import BATCH_ROWS, Job, Rows
from quorlock.async_client import AsyncClient
from quorlock.async_once import AsyncOnce
from quorlock.client import Client
from quorlock.errors import invalid
from quorlock.integrations._rules._acquiring import run_blocking, settled
from quorlock.integrations._rules._keys import AnyClient
from quorlock.integrations._rules._publishing import (
    Outgoing,
    clamped,
    mutex_name,
    send_async,
    send_blocking,
)
from quorlock.once import Once
from quorlock.options import Span
from quorlock.publish_result import PublishResult

T = TypeVar("T")
L = TypeVar("L")

Row: TypeAlias = tuple[str | L, Sequence[Any]] | tuple[str | L, Sequence[Any], Mapping[str, Any]]
"""A run-once lock or the name of a mutex, the job's arguments, and optionally its keyword arguments."""

OutgoingOf: TypeAlias = Callable[[Any, Any, Any], Outgoing[T]]
"""Prepares the job for a key, arguments and keyword arguments."""


def with_arguments(prepare: OutgoingOf[T]) -> Callable[[Any], Outgoing[T]]:
    """Returns a function that calls `prepare` with the parts of a `Row`."""

    def outgoing(row: Any) -> Outgoing[T]:
        match row:
            case (key, [*args]) | (key, [*args], None):
                return prepare(key, tuple(args), {})
            case (key, [*args], {**kwargs}):
                return prepare(key, tuple(args), kwargs)
            case _:
                text = "each row must be (lock, args) or (lock, args, kwargs), such as (lock, (42,))"
                raise invalid("jobs", text)

    return outgoing


def reject_row_options(options: Mapping[str, object], *names: str) -> None:
    """Rejects the options `names`, which cannot have the same value for all jobs of a bulk call."""
    for name in names:
        if name in options:
            raise invalid(name, "cannot be an option of a bulk call, because it belongs to one job")


def publish_many(
    client: Client,
    jobs: object,
    ttl: Span | None,
    outgoing: Callable[[Any], Outgoing[T]],
    threads: int,
    *,
    is_inline: bool = False,
    release_orphans: Callable[[list[str]], list[str]] | None = None,
) -> list[PublishResult[T]]:
    """Publishes the rows `jobs`, and returns their results. `outgoing` prepares the job of a row.

    With `is_inline`, a send runs its job, which may need the lock of a later row. The rows are then
    locked one at a time. `release_orphans` receives names of held locks, and returns those that it has
    released because their job will never run.
    """
    rows = _rows(client, jobs, ttl, outgoing, send_blocking, keeps_held=release_orphans is not None)
    limits = (1, 1) if is_inline else (threads, _blocking.WINDOW_MAX)
    _blocking.send_rows(client, rows, None, *limits)
    if release_orphans is not None and run_blocking(_has_released(rows, release_orphans)):
        _blocking.send_rows(client, rows, None, *limits)
    return rows.results()


async def publish_many_async(
    client: AsyncClient,
    jobs: object,
    ttl: Span | None,
    outgoing: Callable[[Any], Outgoing[Awaitable[T]]],
    connections: int,
    release_orphans: Callable[[list[str]], Awaitable[list[str]]],
) -> list[PublishResult[T]]:
    """The asyncio version of `publish_many`. Uses at most half of the broker's `connections`."""
    rows = _rows(client, jobs, ttl, outgoing, send_async, keeps_held=True)
    window = max(min(connections // 2, _asyncio.WINDOW), 1)
    await _asyncio.send_rows(client, rows, None, window)
    if await _has_released(rows, release_orphans):
        await _asyncio.send_rows(client, rows, None, window)
    return rows.results()


def _rows(
    client: AnyClient,
    jobs: object,
    ttl: Span | None,
    outgoing: Callable[[Any], Outgoing[Any]],
    send: Callable[..., object],
    *,
    keeps_held: bool,
) -> Rows:
    def lock_of(row: Any) -> object:
        match row:
            case (Once() | AsyncOnce() as lock, *_):
                return lock
            case (name, *_) if isinstance(name, str) or hasattr(name, "publish"):
                return client.mutex(mutex_name(name))
            case _:
                text = "each row must be a tuple that starts with a lock, as in (client.once(...), ...)"
                raise invalid("jobs", text)

    def job_of(row: Any) -> Job:
        send_job, delay, expires = outgoing(row)
        return Job(partial(send, client, send=send_job), *clamped(delay, expires))

    return Rows(client, jobs, lock_of, job_of, ttl, keeps_held=keeps_held)


async def _has_released(
    rows: Rows, release_orphans: Callable[[list[str]], Awaitable[list[str]] | list[str]]
) -> bool:
    """Releases the locks of jobs that will never run. Returns whether `rows` must be sent again."""
    held, has_released = list(rows.held), False
    for start in range(0, len(held), BATCH_ROWS):
        names = {index: rows.held[index][0].name for index in held[start : start + BATCH_ROWS]}
        try:
            released = set(await settled(release_orphans(list(names.values()))))
        except Exception as error:
            # It is unknown whether these jobs are still queued.
            for index in names:
                rows.fail(index, error)
            continue
        for index, name in names.items():
            if name in released:
                rows.publish_again(index)
                has_released = True
    return has_released
