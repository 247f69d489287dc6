"""Runs one attempt of an RQ job under its locks."""

# pyright: basic
# RQ's type information is incomplete.

import asyncio
import contextlib
import functools
import math
import os
import time
from collections.abc import Callable
from datetime import UTC
from typing import Any, TypeVar, cast

from redis.exceptions import RedisError
from rq import Retry
from rq.job import Job, JobStatus
from rq.timeouts import JobTimeoutException
from rq.version import VERSION

from quorlock._runtime._events import logger
from quorlock._runtime._process import flush_events, wait_for_confirmations
from quorlock.client import Client
from quorlock.guard import Guard
from quorlock.integrations._rules._already_done import SkipIfDone
from quorlock.integrations._rules._attempts import Attempt
from quorlock.integrations._rules._jobs import (
    FIELD,
    REDELIVERED,
    REQUEUES,
    TURN,
    Delivery,
    Fields,
    JobDone,
    JobRejected,
    JobSkipped,
    Policy,
)
from quorlock.integrations._rules._keys import Key, KeyOfCall
from quorlock.integrations._rules._rates import Timing
from quorlock.integrations._rules._requeue import stored_turn
from quorlock.integrations.rq._results import has_next_step, keep_result, record_ran, result_of_skipped
from quorlock.integrations.rq._status import due_time, watching
from quorlock.integrations.rq._tickets import store_ticket
from quorlock.integrations.rq._waiting import (
    ABANDONED_SECONDS,
    PUNCTUAL,
    finish_requeue,
    requeue,
    save,
)

R = TypeVar("R")

# The `meta` field that records that a worker has started the job.
_BEGUN = f"{FIELD}_begun"

# The result of a job that has raised `AlreadyDoneError` for the name of its run-once lock.
_ALREADY_DONE: Any = object()


class _RetryReturned(Exception):
    """Carries the `Retry` that a job has returned, because its work has not succeeded."""


class JobAttempt(Attempt[Guard]):
    """One attempt of an RQ job. The job's `meta` stores its ticket."""

    broker_errors = (RedisError,)
    # RQ schedules in whole seconds. With jitter, this makes the first delay 1 or 2 s.
    first_requeue_delay = 1.5
    # The scheduler rounds due times to seconds, and checks its jobs once per second.
    rate_timing = Timing(lead=0.8, wait=2.0)
    expires_while_requeued = False
    requeued: Retry | None = None
    _has_next_step = False

    def __init__(
        self,
        job: Job,
        client: Client,
        policy: Policy,
        lock_for: KeyOfCall | None = None,
        due: object = None,
    ) -> None:
        # A queue with is_async=False runs each job inline, and cannot requeue it.
        if getattr(job, "worker_name", None) == "sync":
            policy = policy.without_queue()
        policy = policy.with_redelivery(job.meta.get(_BEGUN, False))
        super().__init__(client, policy, _delivery(job, due), job.id, job.meta)
        self.job = job
        self._lock_for = lock_for

    def perform(self, call: functools.partial[R], key: Callable[[], Key] | None) -> R | Retry | None:
        """Runs the job under its locks, and returns the value for RQ."""
        try:
            if self.ticket is None and key is None:
                return self.run_unlocked(lambda: self._unlocked_work(call))
            work = functools.partial(unless_done, lambda: self._work(call))
            return value_for_rq(self.job, call.func, self.run(work, key, call.func))
        except _RetryReturned as returned:
            return cast("Retry", returned.args[0])
        except JobRejected as rejection:
            if rejection.requeue:
                return self.requeued
            return cast("R | None", result_of_skipped(self.job, call.func, _cause(rejection)))
        finally:
            # RQ sets this variable only for a job's child process, which exits with `os._exit`.
            if os.environ.get("RQ_JOB_ID") == self.job_id:
                # The wait must not fail a finished job.
                with contextlib.suppress(JobTimeoutException):
                    wait_for_confirmations()
            flush_events()

    def _unlocked_work(self, call: functools.partial[R]) -> R:
        self._end_waiting()
        result: Any = call()
        return cast("R", asyncio.run(result) if asyncio.iscoroutine(result) else result)

    def _end_waiting(self) -> None:
        # The job has waited in this worker if the broker did not confirm its requeue.
        self.job.meta.pop(TURN, None)
        self.job.meta.pop(REDELIVERED, None)
        finish_requeue(self.job)
        if self.job.meta.pop(REQUEUES, None) is not None:
            save(self.job, {})

    def _work(self, call: functools.partial[R]) -> R:
        self._end_waiting()
        if self.policy.when_held == "skip" and not self.policy.is_redelivery:
            save(self.job, {_BEGUN: True})
        # A request after the work would delay its completion record.
        self._has_next_step = has_next_step(self.job)
        with watching(self.job, self._on_status_change):
            result: Any = call()
            # RQ would run a coroutine without the lock.
            if asyncio.iscoroutine(result):
                result = asyncio.run(result)
        if isinstance(result, Retry):
            raise _RetryReturned(result)
        return cast("R", result)

    def _on_status_change(self, status: JobStatus | None) -> None:
        job, delay = self.job, 0.0
        self.own_messages.clear()
        if status not in (JobStatus.QUEUED, JobStatus.SCHEDULED):
            return
        if status == JobStatus.SCHEDULED:
            # An error must not fail the job. A message without a known delay counts as due.
            with contextlib.suppress(RedisError):
                delay = max((due_time(job) or 0) - time.time(), 0)
        # The job can change its arguments and its ticket.
        args = job.args if job.instance is None else (job.instance, *job.args)
        key = self._lock_for and functools.partial(self._lock_for, args, job.kwargs)
        self.own_messages.append(self.own_message(job.meta.get(FIELD), key, delay))

    def record_success(self, result: object) -> None:
        if result is not _ALREADY_DONE and not (self._has_next_step and keep_result(self.job, result)):
            record_ran(self.job)

    def remember_ticket(self, fields: Fields) -> None:
        with contextlib.suppress(RedisError):
            store_ticket(self.job.connection, self.job.id, fields[FIELD])

    def time_to_expiry(self) -> float:
        # A job with a short `ttl` is urgent. A test's mock of the job may not have a number there.
        ttl = getattr(self.job, "ttl", None)
        return ttl if isinstance(ttl, int) and ttl > 0 else math.inf

    def retries_failures(self) -> bool:
        return self.policy.has_queue and bool(self.job.retries_left)

    def next_delay(self, error: BaseException | None) -> float | None:
        job: Any = self.job
        # Each repetition needs a new ticket, or it would be skipped as a redelivery.
        if error is None and getattr(job, "repeats_left", None):
            intervals = job.repeat_intervals or [0]
            # RQ 2 reads the intervals backwards. RQ 3 removes each interval that it has used.
            index = job.repeats_left - 1 if VERSION.startswith("2.") else 0
        elif isinstance(error, _RetryReturned):
            retry = error.args[0]
            intervals, index = retry.intervals or [0], job.number_of_retries or 0
            if index >= retry.max:
                return None
        elif isinstance(error, Exception) and job.retries_left:
            intervals = getattr(job, "retry_intervals", None) or [0]
            index = len(intervals) - job.retries_left
        else:
            return None
        self.longest_interval = max(intervals)
        interval: float = intervals[min(max(index, 0), len(intervals) - 1)]
        return interval

    def store(self, fields: Fields) -> None:
        save(self.job, fields)
        if fields[FIELD] != self.ticket:
            store_ticket(self.job.connection, self.job.id, fields[FIELD])

    def requeue(self, fields: Fields, delay: float) -> None:
        seconds = math.ceil(delay)
        self.requeued = requeue(self.job, fields, seconds)
        text = "job %s was delayed by %s s because its lock could not be acquired"
        logger.info(text, self.job.id, seconds)

    def task_name(self) -> str:
        return str(self.job.func_name)

    def priority(self) -> str:
        # RQ has a queue for each priority.
        return str(self.job.origin)

    def requeue_for_rate(self, fields: Fields, delay: float) -> None:
        self.requeued = requeue(self.job, {**fields, PUNCTUAL: True}, delay)
        logger.info("job %s was delayed by %.1f s because it is over its rate", self.job.id, delay)


def unless_done(run: Callable[[], R]) -> R:
    """Returns the result of `run`, or `_ALREADY_DONE` if the database has recorded the work."""
    with SkipIfDone():
        return run()
    return cast("R", _ALREADY_DONE)


def value_for_rq(job: Job, function: object, result: R) -> R | None:
    """Returns the value for RQ, given the result of `unless_done`."""
    if result is not _ALREADY_DONE:
        return result
    return cast(
        "R | None", result_of_skipped(job, function, "the database shows that it is already done")
    )


def _cause(rejection: JobRejected) -> str:
    if isinstance(rejection, JobDone):
        return "its work is already done"
    if isinstance(rejection, JobSkipped):
        return 'its lock is held, and when_held is "skip"'
    return 'its ticket has expired, and expired is "skip"'


def _delivery(job: Job, due: object) -> Delivery:
    """Returns the job's timing. Removes the job's turn, so that a retry does not inherit it."""
    if (turn := job.meta.pop(TURN, None)) is not None:
        save(job, {})
    # A test's mock of the job may not have these attributes.
    limit = max(getattr(job, "timeout", None) or 0, 0)
    intervals = getattr(job, "retry_intervals", None) or [0]
    ready_at = None
    if turn is not None and job.enqueued_at is not None:
        ready_at = job.enqueued_at.replace(tzinfo=UTC).timestamp()
        if isinstance(due, float):
            # A job that waits without a scheduler is enqueued before it is due.
            ready_at = due
    redelivery = limit + max(intervals) + ABANDONED_SECONDS
    return Delivery(redelivery, limit or None, turn=stored_turn(turn), ready_at=ready_at)
