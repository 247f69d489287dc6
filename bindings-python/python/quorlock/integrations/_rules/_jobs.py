"""The options, stored fields and outcomes that all queue adapters share.

A ticket is the string in a job that lets a worker take over (adopt) the publisher's lock. Queued jobs
contain the field names defined here, so the names must never change.
"""

import contextlib
import math
import time
from collections.abc import Generator
from contextvars import ContextVar
from dataclasses import dataclass, replace
from types import FunctionType
from typing import Any, Literal, TypeAlias

from quorlock._holding import _scopes
from quorlock._option_types import REDELIVERY_MAX_SECONDS
from quorlock._results._deferred_results import hold_for
from quorlock.async_client import AsyncClient
from quorlock.async_guard import AsyncGuard
from quorlock.client import Client
from quorlock.errors import NotHeldError, invalid
from quorlock.guard import Guard
from quorlock.integrations._rules._requeue import BACKOFF, RetryTtl, Turn, check_delay, takes_turns
from quorlock.options import Span, check_key_limit, flag_of
from quorlock.ticket import Ticket

WhenHeld: TypeAlias = Literal["retry", "skip", "wait", "fail"]
Expired: TypeAlias = Literal["relock", "fail", "skip"]
Unlocked: TypeAlias = Literal["fail", "run", "lock"]

Fields: TypeAlias = dict[str, Any]
"""Values for the job fields below."""

FIELD = "quorlock_ticket"
"""The job field that contains the ticket."""

TRIED = f"{FIELD}_tried"
"""The job field that records that an attempt has held the lock. A queue's retry count may not."""

POSTPONED = f"{FIELD}_postponed"
"""The field of a message that its own run-once job has sent. A retry's ticket keeps the lock for it."""

FIRST_TTL = f"{FIELD}_ttl"
"""The field of a retry or a delayed job with the publisher's `ticket_ttl` in seconds, or else 0."""

REQUEUES = f"{FIELD}_requeues"
"""The job field that counts how many times in a row the job was requeued."""

TURN = f"{FIELD}_turn"
"""The job field that contains a requeued job's number in the line for its key."""

REDELIVERED = f"{FIELD}_redelivered"
"""The field of a requeued job with a rate that shows whether a worker may have died with its lock."""

STAMP = f"{FIELD}_stamp"
"""The field of a message that can be merged. It has a fencing token from after the change."""

WAITED = f"{FIELD}_waited"
"""The field of such a message that has already given a newer message time to run."""

# A job whose turn is near waits in its worker, until this long after the job became ready to run. So
# waiting jobs delay other jobs by at most this time in total, even if they fill every worker.
_TURN_WAIT_SECONDS = 0.85
# The wait counts towards the job's time limit.
_TURN_WAIT_SHARE = 0.1

_UNLIMITED = RetryTtl()


@dataclass(frozen=True)
class Policy:
    """What to do with a job whose lock is held, or whose ticket has expired or is missing."""

    when_held: WhenHeld = "retry"
    expired: Expired = "relock"
    unlocked: Unlocked = "fail"
    is_redelivery: bool = False
    """Whether the job was delivered before. A dead worker's lease may then still hold the lock."""
    has_queue: bool = True
    """Whether the job can be requeued."""
    inspect_result: bool = True
    """Whether unfinished work in the job's result keeps the lock."""
    has_key: bool = False
    """Whether the worker acquires a key for the job."""
    limit: int | None = None
    """The maximum number of concurrent jobs for each key. `None` if the job has no limit."""
    takes_turns: bool = False
    """Whether a job that is requeued because its key is held gets a turn."""
    lock_direct_calls: bool = True
    """Whether a direct call of the job's function acquires the job's key."""
    has_started: bool = False
    """Whether an earlier attempt has held the lock. Such a job always relocks an expired ticket."""
    busy_delay: float = BACKOFF
    """The validated `busy_delay` option, in seconds."""
    retry_ttl: RetryTtl = _UNLIMITED
    """The bounds of the TTL of a retry's ticket."""
    keeps_key: bool = False
    """Whether a job without a ticket passes its key to its retry."""
    obeys_pause: bool = False
    """Whether a run-once job is requeued while it is paused because it keeps killing its workers."""
    debounce: float | None = None
    """The delay in seconds of a job whose messages are merged. `None` if they are not merged."""

    @staticmethod
    def of(
        when_held: WhenHeld | None,
        expired: Expired,
        unlocked: Unlocked | None = None,
        key: object = None,
        inspect_result: bool = True,
        limit: int | None = None,
        busy_delay: float = float(BACKOFF),
        lock_direct_calls: bool = True,
        rate: object = None,
    ) -> Policy:
        """Validates an adapter's options."""
        held = when_held or "retry"
        if held not in ("retry", "skip", "wait", "fail"):
            raise invalid("when_held", "must be retry, skip, wait or fail")
        if expired not in ("relock", "fail", "skip"):
            raise invalid("expired", "must be relock, fail or skip")
        if unlocked is None:
            unlocked = "lock" if key is not None else "fail" if rate is None else "run"
        if unlocked not in ("fail", "run", "lock"):
            raise invalid("unlocked", "must be fail, run or lock")
        if unlocked == "lock" and key is None:
            raise invalid("key", 'is required with unlocked="lock"')
        if unlocked == "run" and key is not None:
            raise invalid("key", 'is not allowed with unlocked="run"')
        check_key_limit(limit, key)
        return Policy(
            held,
            expired,
            unlocked,
            inspect_result=flag_of("inspect_result", inspect_result),
            has_key=key is not None,
            limit=limit,
            takes_turns=held == "retry" and takes_turns(busy_delay),
            lock_direct_calls=flag_of("lock_direct_calls", lock_direct_calls),
            busy_delay=check_delay(busy_delay),
            obeys_pause=held == "retry",
        )

    @property
    def relocks(self) -> bool:
        """Whether the job acquires its lock again if its ticket has expired."""
        return self.expired == "relock" or self.has_started

    def with_retry_ttl(self, retry_ttl: Span, *, is_minimum: bool) -> Policy:
        """Returns the policy with an adapter's `retry_ttl` option. See `RetryTtl.of`."""
        return replace(self, retry_ttl=RetryTtl.of(retry_ttl, is_minimum=is_minimum))

    def after_attempts(self, tries: int) -> Policy:
        """Returns the policy after `tries` attempts."""
        return self.with_relock() if tries else self

    def with_relock(self) -> Policy:
        """Returns the policy of a job that has held its lock, and may reacquire it after an expiry."""
        return replace(self, has_started=True)

    def with_redelivery(self, before: bool) -> Policy:
        """Returns the policy with `is_redelivery` set to `before`."""
        return replace(self, is_redelivery=before)

    def without_queue(self) -> Policy:
        """Returns the policy for a call that cannot be requeued. `"retry"` becomes `"wait"`."""
        when_held = "wait" if self.when_held == "retry" else self.when_held
        return replace(self, when_held=when_held, has_queue=False, takes_turns=False, obeys_pause=False)

    def check_unlocked(self, message: str, decorator: str) -> None:
        """Checks that a job without a ticket may run.

        Raises:
            NotHeldError: `unlocked` is `"fail"`. The error has the text `message`, and also suggests
                a key for `decorator` if the job has none.
        """
        if self.unlocked != "fail":
            return
        if self.has_key:
            raise NotHeldError(f'{message}. Its key is not enough, because of unlocked="fail"')
        raise NotHeldError(f"{message}. To let the worker acquire a lock, give {decorator}() a key")


def check_client(client: object, kind: type) -> None:
    """Rejects common mistakes in an adapter's `client` argument. Mocks are accepted.

    Raises:
        InvalidArgumentError: `client` is a string, the other client class, or a function. A
            function means that a decorator was used without parentheses.
    """
    if isinstance(client, FunctionType):
        raise invalid("client", "is missing. Call the decorator with a client: @locked_job(client)")
    if isinstance(client, (str, Client, AsyncClient)) and not isinstance(client, kind):
        raise invalid("client", f"must be {kind.__name__}, but is {type(client).__name__}")


class JobRejected(Exception):
    """The job must not run now. The adapter requeues it if `requeue` is true, or else drops it."""

    def __init__(self, requeue: bool, turn: Turn | None = None) -> None:
        super().__init__(requeue)
        self.requeue = requeue
        self.turn = turn


class LockHeld(JobRejected):
    """Another holder has the job's lock, and the job should be retried later."""


class JobDone(JobRejected):
    """The job's work is done, by this job or by another job with the same run-once lock."""


class JobMerged(JobRejected):
    """An equal run that began after the job's change has succeeded."""


class JobSkipped(JobRejected):
    """Another holder has the job's lock, and the job should be dropped."""


@dataclass(frozen=True)
class Delivery:
    """The queue's timing for one delivery of a job."""

    redelivery: float = 0.0
    """Seconds until the queue may redeliver the job, excluding the wait for a worker."""
    limit: float | None = None
    """The job's time limit in seconds, if it has one."""
    soft_limit: float | None = None
    """Seconds after which the job is interrupted, if that can be earlier than `limit`."""
    turn: int | None = None
    """The number of the turn that the job got when it was last requeued."""
    turn_wait: float = _TURN_WAIT_SECONDS
    """The seconds after `ready_at` until which the job may wait in its worker."""
    ready_at: float | None = None
    """The Unix time at which the job's delay ended. Without it, `turn_wait` does not apply."""

    def turn_options(self) -> dict[str, Any]:
        """Returns the keyword arguments for acquiring the job's lock in turn."""
        wait = late = 0.0
        if self.turn is not None and self.ready_at is not None:
            late = max(time.time() - self.ready_at, 0)
            wait = max(self.turn_wait - late, 0)
        longest = self.longest_wait()
        return {"wait": min(wait, longest), "late": late, "starving_wait": longest}

    def longest_wait(self) -> float:
        """Returns the seconds that the job's time limits leave for a wait in its worker."""
        shares = [seconds * _TURN_WAIT_SHARE for seconds in (self.limit, self.soft_limit) if seconds]
        return min(shares, default=math.inf)

    def adopt_options(self, ticket: Ticket) -> dict[str, Any]:
        """Returns the keyword arguments for adopting the job's ticket."""
        return {"redelivery": min(self.redelivery + ticket.ttl, REDELIVERY_MAX_SECONDS)}


def inspect_returned(
    result: object, guard: Guard | AsyncGuard, policy: Policy, function: object
) -> None:
    """Keeps the lock for unfinished work in the result of `function`, which a queue has run.

    Raises:
        InvalidArgumentError: The call only created a generator or coroutine, so the job has not run.
    """
    hold_for(result, guard, inspect_result=policy.inspect_result, function=function)


_jobs: ContextVar[tuple[object, ...]] = ContextVar("quorlock_jobs", default=())


@contextlib.contextmanager
def job_scope(guard: Guard | AsyncGuard | None, job: object = None) -> Generator[None]:
    """Makes `guard` the current guard and `job` a current job, unless they are `None`."""
    scope_token = None if guard is None else _scopes.begin(guard)
    jobs_before = _jobs.set((*_jobs.get(), job))
    try:
        yield
    finally:
        _jobs.reset(jobs_before)
        if scope_token is not None:
            _scopes.end(scope_token)


def is_current_job(job: object) -> bool:
    """Returns whether the calling code runs inside `job`, which already holds its lock."""
    return job in _jobs.get()
