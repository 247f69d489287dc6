"""Enqueues RQ jobs with their locks."""

# pyright: basic
# RQ's type information is incomplete.

import contextlib
import functools
import inspect
from collections.abc import Callable, Iterable
from typing import Any

from rq import Queue
from rq.job import Job
from rq.utils import parse_timeout

from quorlock._arguments._signature import signature_of
from quorlock.client import Client
from quorlock.errors import invalid
from quorlock.integrations._rules._jobs import (
    FIELD,
)
from quorlock.integrations._rules._keys import name_of
from quorlock.integrations._rules._publishing import Outgoing, publish
from quorlock.integrations._rules._publishing_many import (
    OutgoingOf,
    Row,
    publish_many,
    reject_row_options,
    with_arguments,
)
from quorlock.integrations.rq._tickets import release_orphan, release_orphans, store_ticket
from quorlock.once import Once
from quorlock.options import Span
from quorlock.publish_result import PublishResult

# The attribute of a decorated function that holds the original function.
LOCKED = "quorlock_locked"

# The attribute of a decorated function that maps arguments to the lock of its key, or is `None`.
LOCK_FOR = "quorlock_own"

# The attribute of a decorated function that maps arguments to its rate, or is `None`.
RATE_FOR = "quorlock_rate"


def enqueue_locked(
    queue: Queue,
    client: Client,
    key: str | Once,
    function: Callable[..., object],
    *args: Any,
    ticket_ttl: Span | None = None,
    kwargs: dict[str, Any] | None = None,
    **options: Any,
) -> Job | None:
    """Acquires the lock `key` and enqueues a job that carries its ticket.

    If the lock belongs to a job that was cancelled or deleted, the new job takes it over.

    Args:
        queue: The queue for the job.
        client: Acquires the lock.
        key: A run-once lock from `Client.once`, or the name of a mutex. If the `key` of `locked_job`
            produces another lock, the job holds both while it runs.
        function: A function that is decorated with `locked_job`.
        *args: Passed to the function.
        ticket_ttl: How long the lock stays held while the job is queued or waits for its dependencies,
            in seconds. Default: ten minutes, doubled after each expiry. If the job's RQ `ttl` is
            shorter, the lock expires then.
        kwargs: Passed to the function.
        **options: Passed to `queue.enqueue`. Pass the function's keyword arguments in `kwargs`.

    Returns:
        The job, or `None` if the lock is held or the run-once job is done.

    Raises:
        InvalidArgumentError: The function is not decorated, an option is unknown, or `repeat` is used
            with a run-once lock.
        LockTimeoutError: Another publisher was still sending this job after the client's `wait`.
        QuorumUnavailableError: Too few nodes responded. The job was not enqueued.
    """
    outgoing = _outgoing(queue, function, options)(key, args, kwargs)
    job = publish(client, key, ticket_ttl, *outgoing)
    if job is None and release_orphan(queue, client, name_of(key)):
        job = publish(client, key, ticket_ttl, *outgoing)
    return job


def enqueue_locked_many(
    queue: Queue,
    client: Client,
    jobs: Iterable[Row[Once]],
    function: Callable[..., object],
    *,
    ticket_ttl: Span | None = None,
    threads: int = 1,
    **options: Any,
) -> list[PublishResult[Job]]:
    """Enqueues many jobs like `enqueue_locked`, and returns a result for each row, in order.

    Args:
        queue: The queue for the jobs.
        client: Acquires the locks.
        jobs: Rows of `(key, args)` or `(key, args, kwargs)`.
        function: A function that is decorated with `locked_job`.
        ticket_ttl: See `enqueue_locked`.
        threads: See `Client.publish_many`. A `pipeline` and `is_async=False` use one thread.
        **options: Passed to `queue.enqueue` for every job. `job_id` is not allowed.

    Raises:
        PublishError: At least one row failed. The error's `results` has a result for each row.
    """
    reject_row_options(options, "job_id", "args", "kwargs")
    return publish_many(
        client,
        jobs,
        ticket_ttl,
        with_arguments(_outgoing(queue, function, options)),
        threads if options.get("pipeline") is None else 1,
        is_inline=not queue.is_async,
        release_orphans=functools.partial(release_orphans, queue, client),
    )


def _outgoing(
    queue: Queue, function: Callable[..., object], options: dict[str, Any]
) -> OutgoingOf[Job]:
    """Returns a function that prepares one job with these options."""
    if callable(function) and not hasattr(function, LOCKED):
        raise invalid("function", "is not decorated with locked_job, so no worker would adopt its lock")
    declared = [getattr(function, name, None) for name in (LOCK_FOR, RATE_FOR)]
    owner = (function.__self__,) if inspect.ismethod(function) else ()
    meta = options.pop("meta", None) or {}
    expires = parse_timeout(options.get("ttl"))
    _reject_unknown_options(queue, function, options)

    def prepare(key: object, args: Any, kwargs: Any) -> Outgoing[Job]:
        # Report arguments that produce no valid key or rate here, and not in the worker.
        for compute in filter(None, declared):
            compute((*owner, *args), kwargs or {})
        if isinstance(key, Once) and options.get("repeat") is not None:
            text = "cannot be used with a run-once lock. Pass the name of a mutex instead"
            raise invalid("repeat", text)

        def send(ticket: str) -> Job:
            job = queue.enqueue(
                function, args=args, kwargs=kwargs or {}, meta={**meta, FIELD: ticket}, **options
            )
            # The job is enqueued, so an error here must not be reported as a failure to enqueue.
            with contextlib.suppress(Exception):
                store_ticket(options.get("pipeline") or queue.connection, job.id, ticket)
            return job

        return send, 0.0, expires

    return prepare


def _reject_unknown_options(queue: Queue, function: object, options: dict[str, Any]) -> None:
    """Rejects the options that RQ would drop, because it gets the function's arguments explicitly."""
    if "args" in options:
        raise invalid("args", "is not an option. Pass positional arguments after the function")
    parsed: Any = Queue.parse_args("", **options)
    # RQ 2.4 returns a plain tuple.
    unknown = set(getattr(parsed, "kwargs", parsed[-1]))
    owner = next((kind for kind in type(queue).__mro__ if "enqueue" in vars(kind)), Queue)
    if unknown and owner is not Queue:
        # A subclass can have further options, so reject only the function's own parameters.
        unknown &= _parameters(function) - _parameters(queue.enqueue)
    if unknown:
        raise invalid(
            min(unknown),
            "is not an option of RQ, and would not reach the function. Pass the function's keyword "
            "arguments in kwargs={...}, or in the row of a bulk call",
        )


def _parameters(function: Any) -> set[str]:
    """Returns the names of the parameters, or no names for a function that is given as a string."""
    try:
        return set(signature_of(function).parameters)
    except TypeError, ValueError:
        return set()
