"""Enqueues arq jobs with their locks."""

import contextlib
import functools
import time
from collections.abc import AsyncIterable, Awaitable, Iterable
from datetime import datetime
from typing import Any

from arq.connections import ArqRedis
from arq.jobs import Job

from quorlock._bulk._rows import NotSent
from quorlock._quorlock import seconds_of
from quorlock.async_client import AsyncClient
from quorlock.async_once import AsyncOnce
from quorlock.integrations._rules._jobs import (
    FIELD,
)
from quorlock.integrations._rules._keys import name_of
from quorlock.integrations._rules._publishing import Outgoing, delayed_job_fields, publish_async
from quorlock.integrations._rules._publishing_many import (
    Row,
    publish_many_async,
    reject_row_options,
    with_arguments,
)
from quorlock.integrations.arq._tickets import (
    KEPT_SECONDS,
    first_ttl_key,
    release_orphan,
    release_orphans,
    store_ticket,
)
from quorlock.options import Span
from quorlock.publish_result import PublishResult


async def enqueue_locked(
    pool: ArqRedis,
    client: AsyncClient,
    key: str | AsyncOnce,
    function: str,
    *args: Any,
    ticket_ttl: Span | None = None,
    **options: Any,
) -> Job | None:
    """Acquires the lock `key` and enqueues a job that carries its ticket.

    If the lock belongs to a job that was aborted or removed from its queue, the new job takes it over.

    Args:
        pool: The arq connection.
        client: Acquires the lock.
        key: A run-once lock from `AsyncClient.once`, or the name of a mutex. If the `key` of
            `locked_job` produces another lock, the job holds both while it runs.
        function: The name of a function that is decorated with `locked_job`. An undecorated function
            fails in the worker on the unexpected argument `quorlock_ticket`. Its lock then stays held
            until the ticket expires or the same work is enqueued again.
        *args: Passed to the function.
        ticket_ttl: How long the lock stays held while the job is queued, in seconds. Default: ten
            minutes, doubled after each expiry.
            The job's delay is added to this time, up to 24 h in total. If the job's `_expires` is
            earlier, the lock expires then.
        **options: Passed to `pool.enqueue_job`.

    Returns:
        The job, or `None` if the lock is held, the run-once job is done, or a job with this `_job_id`
        exists.

    Raises:
        LockTimeoutError: Another publisher was still sending this job after the client's `wait`.
        QuorumUnavailableError: Too few nodes responded. The job was not enqueued.
    """
    outgoing = _outgoing(pool, function, args, ticket_ttl, options)
    try:
        job = await publish_async(client, key, ticket_ttl, *outgoing)
        if job is None and await release_orphan(pool, client, name_of(key)):
            job = await publish_async(client, key, ticket_ttl, *outgoing)
    except NotSent:
        return None
    return job


async def enqueue_locked_many(
    pool: ArqRedis,
    client: AsyncClient,
    jobs: Iterable[Row[AsyncOnce]] | AsyncIterable[Row[AsyncOnce]],
    function: str,
    *,
    ticket_ttl: Span | None = None,
    **options: Any,
) -> list[PublishResult[Job]]:
    """Enqueues many jobs like `enqueue_locked`, and returns a result for each row, in order.

    Args:
        pool: The arq connection.
        client: Acquires the locks.
        jobs: Rows of `(key, args)` or `(key, args, kwargs)`. A row's `kwargs` can contain arq's
            options. If a job with a row's `_job_id` exists, that row is reported as held.
        function: The name of a function that is decorated with `locked_job`.
        ticket_ttl: See `enqueue_locked`.
        **options: Passed to `pool.enqueue_job` for every job. `_job_id` is not allowed.

    Raises:
        PublishError: At least one row failed. The error's `results` has a result for each row.
    """
    reject_row_options(options, "_job_id")
    queue = options.get("_queue_name") or pool.default_queue_name
    return await publish_many_async(
        client,
        jobs,
        ticket_ttl,
        with_arguments(
            lambda _, args, kwargs: _outgoing(pool, function, args, ticket_ttl, options | kwargs)
        ),
        pool.connection_pool.max_connections,
        functools.partial(release_orphans, pool, client, queue),
    )


def _outgoing(
    pool: ArqRedis, function: str, args: Any, ticket_ttl: Span | None, options: dict[str, Any]
) -> Outgoing[Awaitable[Job]]:
    """Prepares one job with these options."""

    async def send(ticket: str) -> Job:
        given: dict[str, Any] = {**options, FIELD: ticket}
        job = await pool.enqueue_job(function, *args, **given)
        if job is None:
            raise NotSent
        # The job is enqueued, so an error here must not be reported as a failure to enqueue.
        with contextlib.suppress(Exception):
            queue = options.get("_queue_name") or pool.default_queue_name
            await store_ticket(pool, job.job_id, ticket, queue)
            for seconds in delayed_job_fields(ticket, ticket_ttl, delay).values():
                await pool.set(first_ttl_key(job.job_id, ticket), seconds, ex=int(delay) + KEPT_SECONDS)
        return job

    delay, expires = _delay_of(**options), options.get("_expires")
    return send, delay, None if expires is None else seconds_of("_expires", expires)


def _delay_of(
    _defer_by: Span | None = None, _defer_until: datetime | None = None, **_: object
) -> float:
    """Returns the seconds before arq lets a job with these options start."""
    if _defer_until is not None:
        return _defer_until.timestamp() - time.time()
    return 0.0 if _defer_by is None else seconds_of("_defer_by", _defer_by)
