"""Locks for RQ jobs. `quorlock.integrations` describes the behaviour that all queues share.

Examples:
    >>> from quorlock import Client, Guard
    >>> from quorlock.integrations.rq import enqueue_locked, locked_job
    >>> client = Client(["memory://rq-doc"])
    >>> @locked_job(client, unlocked="fail")
    ... def charge(invoice: int) -> None:
    ...     Guard.current().check()

    Publish the job with `enqueue_locked(queue, client, client.once("charge:42", week), charge, 42)`.
    The call returns `None` if the job is queued, running or done.

    A job with a `key` acquires its lock when it runs, even if you publish it with a plain
        `queue.enqueue()`:

    >>> @locked_job(client, key="report:{day}", when_held="skip")
    ... def report(day: str) -> str:
    ...     return "written"
"""

# pyright: basic
# RQ's type information is incomplete.

import functools
import inspect
from collections.abc import Callable
from typing import Any, ParamSpec, cast

from rq import Retry, get_current_job
from rq.job import Job

from quorlock._arguments._mistakes import warn_of_old_version
from quorlock.client import Client
from quorlock.integrations._rules._calls import (
    at_rate,
    at_rate_async,
    await_locked,
    call_locked,
    explain_missing_guard,
)
from quorlock.integrations._rules._jobs import (
    FIELD,
    Expired,
    Policy,
    Unlocked,
    WhenHeld,
    check_client,
    is_current_job,
)
from quorlock.integrations._rules._keys import KeyOfCall, key_of
from quorlock.integrations._rules._misplaced import warn_of_misplaced_ticket
from quorlock.integrations._rules._rates import check_rate, rate_of
from quorlock.integrations._rules._requeue import BACKOFF_WHOLE_SECONDS, RETRY_TTL
from quorlock.integrations.rq._publishing import (
    LOCK_FOR,
    LOCKED,
    RATE_FOR,
    enqueue_locked,
    enqueue_locked_many,
)
from quorlock.integrations.rq._running import JobAttempt, R, unless_done, value_for_rq
from quorlock.integrations.rq._tickets import give_back
from quorlock.integrations.rq._waiting import (
    DUE,
    finish_requeue,
    wait_until_due,
)
from quorlock.lock import Lock
from quorlock.once import Once
from quorlock.options import Span
from quorlock.rate import Rate

__all__ = ["enqueue_locked", "enqueue_locked_many", "give_back", "locked_job"]

warn_of_old_version("rq", "2.4")

P = ParamSpec("P")

_TEST_ADVICE = (
    "Publish the job with enqueue_locked(), or give locked_job() a key. "
    "In tests, publish it on a Queue(is_async=False)."
)


def locked_job(
    client: Client,
    *,
    key: str | Lock | Once | Callable[..., str | Lock | Once] | None = None,
    limit: int | None = None,
    rate: Rate | Callable[..., Rate] | None = None,
    when_held: WhenHeld | None = None,
    expired: Expired = "relock",
    unlocked: Unlocked | None = None,
    busy_delay: int = BACKOFF_WHOLE_SECONDS,
    retry_ttl: Span = RETRY_TTL,
    inspect_result: bool = True,
    lock_direct_calls: bool = True,
) -> Callable[[Callable[P, R]], Callable[P, R | Retry | None]]:
    """Decorates a job function so that it runs under its lock.

    A skipped job returns the result of its earlier delivery. If it has no result, its `on_success`
    callback does not run, and it fails if it has dependent jobs. To let both run anyway, annotate a
    function that returns nothing with `-> None`.

    Args:
        client: Acquires and adopts the locks.
        key: The lock that the function holds whenever it runs, also in a direct call: a format string
            such as `"invoice:{invoice}"`, a lock or a callable, as for `Client.locked`. With a
            run-once lock from `Client.once`, the function is skipped once it has succeeded.
        limit: The maximum number of jobs that run concurrently for each key, from 1 to 1,000. The key
            then names a semaphore instead of a mutex. A job with a ticket also needs a permit, and its
            ticket can be for any lock name. See `docs/tasks/limit-per-customer.md`.
        rate: Limits how many jobs start in a period, across all workers: a rate such as
            `client.rate("api:{tenant}", 5, per=1)`, whose name is a template like `key`, or a callable
            that returns a rate. Each attempt counts one start. A job that is over its rate is always
            requeued, and keeps its ticket and its retries. A direct call waits for up to the client's
            `wait`.
        when_held: What a job does if its lock is held. `"retry"` (default) requeues the job, with or
            without a scheduler. `"skip"` drops it, `"wait"` waits in the worker for up to the client's
            `wait`, and `"fail"` fails it. If you call the function directly, outside a worker,
            `"retry"` waits for the lock instead.
        expired: What a job does if its ticket expired in the queue. `"relock"` acquires the lock
            again, `"fail"` raises `NotHeldError`, and `"skip"` drops the job.
        unlocked: What a job does if it was published without a ticket. `"lock"` acquires `key`,
            `"fail"` raises `NotHeldError` even with a `key`, and `"run"` runs it without a lock.
            Default: `"lock"` with a `key`, `"run"` with only a `rate`, and otherwise `"fail"`. Set
            `"fail"` for a payment. Without a `key`, a direct call runs without a lock.
        busy_delay: A fixed delay in seconds, rounded up, for requeued jobs. By default, a job whose key
            is held returns at about the time when the key will be free for it.
        retry_ttl: How long a failed job keeps its lock for the next attempt, up to 24 h. By default,
            it keeps the lock for the publisher's `ticket_ttl` plus the retry's delay, and for at least
            600 s. If the retry starts after that time, it acquires the lock again.
        inspect_result: If true (default), unfinished work in the result, such as a future, keeps the
            lock until it finishes. See `docs/guides/return-values.md`.
        lock_direct_calls: If true (default), a direct call of the function acquires `key`, or shares
            its caller's lock. If false, a direct call runs without a lock or rate.
    """
    check_client(client, Client)
    check_rate(client, rate)
    declared = Policy.of(
        when_held, expired, unlocked, key, inspect_result, limit, busy_delay, lock_direct_calls, rate
    ).with_retry_ttl(retry_ttl, is_minimum=True)

    def decorated(function: Callable[P, R]) -> Callable[P, R | Retry | None]:
        lock: KeyOfCall | None = None if key is None else key_of(client, key, function, limit)
        rate_for = None if rate is None else rate_of(client, rate, function)

        def call_directly(args: Any, kwargs: Any) -> Any:
            """Runs a call that is not the current job: a callback, or a call from other code."""
            call: Callable[[], Any] = functools.partial(function, *args, **kwargs)
            is_callback = len(args) > 1 and isinstance(args[0], Job) and args[1] is args[0].connection
            if is_callback:
                declared.check_unlocked(
                    "this callback has no lock: a publisher cannot pass a lock to a callback",
                    "locked_job",
                )
            is_limited = declared.lock_direct_calls or is_callback
            if rate_for is not None and is_limited:
                counted: Any = at_rate_async if inspect.iscoroutinefunction(function) else at_rate
                call = counted(rate_for(args, kwargs), call, is_locked=lock is not None)
            if lock is None or not is_limited:
                with explain_missing_guard(_TEST_ADVICE):
                    return call()
            if inspect.iscoroutinefunction(function):
                return await_locked(lock(args, kwargs), declared, cast("Any", call))
            return call_locked(lock(args, kwargs), declared, call)

        @functools.wraps(function)
        def under_lock(*args: P.args, **kwargs: P.kwargs) -> R | Retry | None:
            job = get_current_job()
            ticket = None if job is None else job.meta.get(FIELD)
            # The current job's function, or its class, can also call this function.
            if job is None or is_current_job(job.id) or not (ticket or _is_job_of(job, function)):
                return cast("R | None", call_directly(args, kwargs))
            if (retry := wait_until_due(job)) is not None:
                return retry
            due = job.meta.get(DUE)
            finish_requeue(job)
            call = functools.partial(function, *args, **kwargs)
            if ticket is None:
                warn_of_misplaced_ticket(function, f'meta["{FIELD}"]', job.meta, args, kwargs)
                declared.check_unlocked(
                    "this job has no lock: publish it with enqueue_locked(), not enqueue()",
                    "locked_job",
                )
                if lock is None and rate_for is None:
                    return cast("R | None", value_for_rq(job, function, unless_done(call)))
            attempt = JobAttempt(job, client, declared, lock, due)
            attempt.rate = None if rate_for is None else functools.partial(rate_for, args, kwargs)
            job_key = None if lock is None else functools.partial(lock, args, kwargs)
            return attempt.perform(call, job_key)

        setattr(under_lock, LOCKED, function)
        setattr(under_lock, LOCK_FOR, lock)
        setattr(under_lock, RATE_FOR, rate_for)
        return under_lock

    return decorated


def _is_job_of(job: Job, function: Any) -> bool:
    """Returns True if `job` was enqueued for `function`, possibly under other decorators."""
    name = f"{getattr(function, '__module__', '')}.{getattr(function, '__qualname__', '')}"
    return getattr(job, "func_name", None) == name or getattr(job.func, LOCKED, None) is function
