"""The decorator of arq jobs, which distinguishes a job from a direct call."""

import asyncio
import contextlib
import functools
from collections.abc import Callable, Coroutine
from typing import Any

from arq.worker import Retry, Worker
from redis.exceptions import RedisError

from quorlock.async_client import AsyncClient
from quorlock.async_lock import AsyncLock
from quorlock.async_once import AsyncOnce
from quorlock.async_rate import AsyncRate
from quorlock.errors import invalid
from quorlock.integrations._rules._acquiring import release_unrun
from quorlock.integrations._rules._already_done import SkipIfDone
from quorlock.integrations._rules._calls import at_rate_async, await_locked, explain_missing_guard
from quorlock.integrations._rules._internals import require_locals
from quorlock.integrations._rules._jobs import (
    FIELD,
    Expired,
    JobRejected,
    Policy,
    Unlocked,
    WhenHeld,
    check_client,
    is_current_job,
)
from quorlock.integrations._rules._keys import key_of
from quorlock.integrations._rules._misplaced import warn_of_misplaced_ticket
from quorlock.integrations._rules._rates import check_rate, rate_of
from quorlock.integrations._rules._requeue import BACKOFF, RETRY_TTL
from quorlock.integrations.arq._running import JobAttempt, result_of, stored_ticket
from quorlock.integrations.arq._worker import Run
from quorlock.locked import _is_plain

_TEST_ADVICE = (
    "Publish the job with enqueue_locked(), or give locked_job() a key. "
    "In tests, run the published job with a Worker(burst=True)."
)


def locked_job(
    client: AsyncClient,
    *,
    key: str | AsyncLock | AsyncOnce | Callable[..., str | AsyncLock | AsyncOnce] | None = None,
    limit: int | None = None,
    rate: AsyncRate | Callable[..., AsyncRate] | None = None,
    when_held: WhenHeld | None = None,
    expired: Expired = "relock",
    unlocked: Unlocked | None = None,
    busy_delay: float = BACKOFF,
    retry_ttl: float = RETRY_TTL,
    inspect_result: bool = True,
    lock_direct_calls: bool = True,
) -> Callable[[Callable[..., Coroutine[Any, Any, Any]]], Callable[..., Coroutine[Any, Any, Any]]]:
    """Decorates a job coroutine so that it runs under its lock.

    Args:
        client: Acquires and adopts the locks.
        key: The lock that the function holds whenever it runs, also in a direct call: a format string
            such as `"invoice:{invoice}"`, a lock or a callable, as for `AsyncClient.locked`. With a
            run-once lock from `AsyncClient.once`, the function is skipped once it has succeeded.
        limit: The maximum number of jobs that run concurrently for each key, from 1 to 1,000. The key
            then names a semaphore instead of a mutex. A job with a ticket also needs a permit, and its
            ticket can be for any lock name. See `docs/tasks/limit-per-customer.md`.
        rate: Limits how many jobs start in a period, across all workers: a rate such as
            `client.rate("api:{tenant}", 5, per=1)`, whose name is a template like `key`, or a callable
            that returns a rate. Each attempt counts one start. A job that is over its rate is always
            requeued, and keeps its ticket and its retries. A direct call waits for up to the client's
            `wait`.
        when_held: What a job does if its lock is held. `"retry"` (default) requeues the job, `"skip"`
            drops it, `"wait"` waits in the worker for up to the client's `wait`, and `"fail"` fails it.
            If you call the function directly, outside a worker, `"retry"` waits for the lock instead.
        expired: What a job does if its ticket expired in the queue. `"relock"` acquires the lock
            again, `"fail"` raises `NotHeldError`, and `"skip"` drops the job.
        unlocked: What a job does if it was published without a ticket. `"lock"` acquires `key`,
            `"fail"` raises `NotHeldError` even with a `key`, and `"run"` runs it without a lock.
            Default: `"lock"` with a `key`, `"run"` with only a `rate`, and otherwise `"fail"`. Set
            `"fail"` for a payment. Without a `key`, a direct call runs without a lock.
        busy_delay: A fixed delay in seconds for requeued jobs. By default, a job whose key is held
            returns at about the time when the key will be free for it. Requeuing a job does not count
            towards its retry limit. With `retry_jobs=False`, the job waits in the worker instead.
        retry_ttl: The maximum time in seconds that a job keeps its lock for a retry. The lock is kept
            for the publisher's `ticket_ttl` plus the retry's delay. That time is limited only if
            you set this option. If the retry starts after that time, it acquires the lock again.
        inspect_result: If true (default), unfinished work in the result, such as a future, keeps the
            lock until it finishes. See `docs/guides/return-values.md`.
        lock_direct_calls: If true (default), a direct call of the function acquires `key`, or shares
            its caller's lock. If false, a direct call runs without a lock or rate.
    """
    check_client(client, AsyncClient)
    check_rate(client, rate)
    require_locals("arq", Worker, "run_job", "self", "job_id", "job_try", "max_tries", "timeout_s")
    policy = Policy.of(
        when_held, expired, unlocked, key, inspect_result, limit, busy_delay, lock_direct_calls, rate
    ).with_retry_ttl(retry_ttl, is_minimum=False)

    def decorated(
        function: Callable[..., Coroutine[Any, Any, Any]],
    ) -> Callable[..., Coroutine[Any, Any, Any]]:
        if _is_plain(function):
            raise invalid("function", "must be a coroutine function for arq. Make it `async def`")
        lock = None if key is None else key_of(client, key, function, limit)
        rate_for = None if rate is None else rate_of(client, rate, function)

        @functools.wraps(function)
        async def under_lock(ctx: dict[str, Any], *args: Any, **kwargs: Any) -> Any:
            first, job = kwargs.pop(FIELD, None), (ctx or {}).get("job_id")
            call = functools.partial(function, ctx, *args, **kwargs)
            job_key = None if lock is None else functools.partial(lock, (ctx, *args), kwargs)
            job_rate = None if rate_for is None else functools.partial(rate_for, (ctx, *args), kwargs)

            async def work() -> Any:
                with SkipIfDone():
                    return await call()
                return await result_of(ctx)

            if first is None:
                if job is None or is_current_job(job) or ((lock or rate_for) and "redis" not in ctx):
                    # A hook, a test or another job calls the function directly.
                    own_rate = job_rate() if job_rate is not None and policy.lock_direct_calls else None
                    counted = at_rate_async(own_rate, call, is_locked=lock is not None)
                    if job_key is not None and policy.lock_direct_calls:
                        return await await_locked(job_key(), policy, counted)
                    with explain_missing_guard(_TEST_ADVICE):
                        return await counted()
                warn_of_misplaced_ticket(function, f"the keyword argument {FIELD}", None, args, kwargs)
                policy.check_unlocked(
                    "this job has no lock: publish it with enqueue_locked(), not enqueue_job()",
                    "locked_job",
                )
                if lock is None and rate_for is None:
                    return await work()
            try:
                attempt = await JobAttempt.of(ctx, first, client, policy, job_rate)
                attempt.function = function
                try:
                    if first is None and lock is None:
                        return await attempt.run_unlocked_async(work)
                    return await attempt.run_async(work, job_key, function)
                except JobRejected as rejection:
                    if rejection.requeue:
                        raise Retry(defer=attempt.defer) from None
                return await result_of(ctx)
            except asyncio.CancelledError as error:
                # A timeout or an abort can arrive before the ticket is adopted, or after the lock was
                # passed to a retry. No guard releases the lock in those cases.
                if first is not None and not Run(ctx).will_retry(error):
                    with contextlib.suppress(RedisError):
                        await release_unrun(client, await stored_ticket(ctx, first) or first)
                raise

        return under_lock

    return decorated
