"""The logic that all queue adapters share: publishing a job with a lock, and locking it in the worker.

A ticket is the string in a job that lets a worker take over (adopt) the publisher's lock. If a job must
not run, these functions raise `JobRejected`, and the adapter requeues or drops the job. Queued jobs
contain the field names defined here, so the names must never change.
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from contextvars import ContextVar
from dataclasses import dataclass, replace
from types import FunctionType
from typing import TYPE_CHECKING, Any, Literal, NoReturn, TypeAlias, TypeVar

from quorlock import _scopes
from quorlock._deferred_results import hold_for
from quorlock._events import logger
from quorlock._option_types import (
    DEFAULT_TTL_SECONDS,
    REDELIVERY_MAX_SECONDS,
    TTL_MAX_SECONDS,
    TTL_MIN_SECONDS,
)
from quorlock._quorlock import seconds_of
from quorlock.async_client import AsyncClient
from quorlock.async_guard import AsyncGuard
from quorlock.async_lock import AsyncLock, AsyncMulti, AsyncMutex
from quorlock.async_semaphore import AsyncSemaphore
from quorlock.client import Client
from quorlock.errors import (
    ConfigError,
    InvalidArgumentError,
    LockContendedError,
    NotHeldError,
    QuorlockError,
    QuorumUnavailableError,
    invalid,
)
from quorlock.guard import Guard
from quorlock.integrations._requeue import Turn, takes_turns
from quorlock.lock import Lock, Multi, Mutex
from quorlock.locked import Locking
from quorlock.options import check_key_limit, flag_of
from quorlock.semaphore import Semaphore
from quorlock.ticket import Ticket

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Generator

    from quorlock._quorlock import NativeGuard
    from quorlock.options import Span
    from quorlock.reports import Inspection

T = TypeVar("T")

WhenHeld: TypeAlias = Literal["retry", "skip", "wait", "fail"]
Expired: TypeAlias = Literal["relock", "fail", "skip"]
Unlocked: TypeAlias = Literal["fail", "run", "lock"]

FIELD = "quorlock_ticket"
"""The job field that contains the ticket."""

TRIED = f"{FIELD}_tried"
"""The job field that records that an attempt has held the lock. A queue's retry count may not."""

REQUEUES = f"{FIELD}_requeues"
"""The job field that counts how many times in a row the job was requeued."""

TURN = f"{FIELD}_turn"
"""The job field that contains a requeued job's number in the line for its key."""

# A job whose turn is near waits in its worker, until this long after the job became ready to run. So
# waiting jobs delay other jobs by at most this time in total, even if they fill every worker.
_TURN_WAIT_SECONDS = 0.85
# The wait counts towards the job's time limit.
_TURN_WAIT_SHARE = 0.1

# A job with a longer time limit could outlast the default `hold_max` of one hour.
_LONG_SECONDS = 3500.0
_SHUTDOWN_SECONDS = 60.0

# A lease that outlives both this and the client's TTL belongs to a queued job, not to a dead worker.
_DEAD_SECONDS_MAX = 60.0
_MARGIN_SECONDS = 0.05
_POLL_SECONDS = 0.25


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
    limit: int | None = None
    """The maximum number of concurrent jobs for each key. `None` if the job has no limit."""
    takes_turns: bool = False
    """Whether a job that is requeued because its key is held gets a turn."""
    lock_direct_calls: bool = True
    """Whether a direct call of the job's function acquires the job's key."""

    @staticmethod
    def of(
        when_held: WhenHeld | None,
        busy: WhenHeld | None,
        expired: Expired,
        unlocked: Unlocked | None = None,
        key: Any = None,
        inspect_result: bool = True,
        limit: int | None = None,
        busy_delay: float | None = None,
        lock_direct_calls: bool = True,
    ) -> Policy:
        """Validates an adapter's options. `busy` is a deprecated alias of `when_held`."""
        if busy is not None and when_held is not None:
            raise invalid("busy", "is a deprecated alias of when_held; set only one of them")
        held = when_held or busy or "retry"
        if held not in ("retry", "skip", "wait", "fail"):
            field = "busy" if when_held is None else "when_held"
            raise invalid(field, "must be retry, skip, wait or fail")
        if expired not in ("relock", "fail", "skip"):
            raise invalid("expired", "must be relock, fail or skip")
        if unlocked is None:
            unlocked = "fail" if key is None else "lock"
        if unlocked not in ("fail", "run", "lock"):
            raise invalid("unlocked", "must be fail, run or lock")
        if (unlocked == "lock") != (key is not None):
            raise invalid(
                "key",
                'is required with unlocked="lock", and is not allowed with unlocked="fail" or "run"',
            )
        check_key_limit(limit, key)
        return Policy(
            held,
            expired,
            unlocked,
            inspect_result=flag_of("inspect_result", inspect_result),
            limit=limit,
            takes_turns=held == "retry" and takes_turns(busy_delay),
            lock_direct_calls=flag_of("lock_direct_calls", lock_direct_calls),
        )

    def after_attempts(self, tries: int) -> Policy:
        """Returns the policy after `tries` attempts. A started job always relocks an expired ticket."""
        return replace(self, expired="relock") if tries else self

    def with_redelivery(self, before: bool) -> Policy:
        """Returns the policy with `is_redelivery` set to `before`."""
        return replace(self, is_redelivery=before)

    def without_queue(self) -> Policy:
        """Returns the policy for a call that cannot be requeued. `"retry"` becomes `"wait"`."""
        when_held = "wait" if self.when_held == "retry" else self.when_held
        return replace(self, when_held=when_held, has_queue=False, takes_turns=False)

    def check_unlocked(self, message: str) -> None:
        """Checks that a job without a ticket or key may run.

        Raises:
            NotHeldError: `unlocked` is `"fail"`. The error has the text `message`.
        """
        if self.unlocked == "fail":
            raise NotHeldError(message)


def check_client(client: Any, kind: type) -> None:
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

    @property
    def turn_number(self) -> int | None:
        """The number to store in the requeued job, and to pass in its next `Delivery`."""
        return None if self.turn is None else self.turn.number


class LockHeld(JobRejected):
    """Another holder has the job's lock, and the job should be retried later."""


class JobSkipped(JobRejected):
    """Another holder has the job's lock, and the job should be dropped."""


# The adapters' argument for each `field` that an error from locking or detaching can have.
_PUBLISHER_ARGUMENTS = {"name": "key", "detach.ttl_ms": "ticket_ttl"}


@contextlib.contextmanager
def _publisher_argument_names() -> Generator[None]:
    """Makes an `InvalidArgumentError` name the adapter's argument. Its `field` does not change."""
    try:
        yield
    except InvalidArgumentError as error:
        argument = _PUBLISHER_ARGUMENTS.get(error.field or "")
        if argument is not None and error.argument is not None:
            # Search from the end, because the resource at the start can contain the same word.
            context, message, rest = str(error).rpartition(error.message)
            context = argument.join(context.rsplit(error.argument, 1))
            error.args = (context + message + rest,)
            error.argument = argument
        raise


def publish(
    client: Client,
    key: str,
    ttl: Span | None,
    send: Callable[[str], T],
    delay: float = 0.0,
    expires: float | None = None,
) -> T | None:
    """Locks `key` and passes the ticket to `send`. Returns `None` if the lock is held.

    `delay` is the time in seconds before the job may start, and is added to the ticket's TTL.
    `expires` is the time in seconds after which the queue drops the job, and limits that TTL.
    """
    with _publisher_argument_names():
        guard = client.mutex(key).try_acquire()
        if guard is None:
            return None
        with guard:
            ticket = guard.detach(_ticket_ttl(guard, ttl, delay, expires))
    try:
        return send(ticket.encode())
    except BaseException:
        # The job may have been enqueued anyway, so release the lock without consuming the ticket.
        with contextlib.suppress(QuorlockError):
            client.adopt(ticket).abandon()
        raise


async def publish_async(
    client: AsyncClient,
    key: str,
    ttl: Span | None,
    send: Callable[[str], Awaitable[T]],
    delay: float = 0.0,
    expires: float | None = None,
) -> T | None:
    """The asyncio version of `publish`."""
    with _publisher_argument_names():
        guard = await client.mutex(key).try_acquire()
        if guard is None:
            return None
        async with guard:
            ticket = await guard.detach(_ticket_ttl(guard, ttl, delay, expires))
    try:
        return await send(ticket.encode())
    except BaseException:
        with contextlib.suppress(QuorlockError):
            (await client.adopt(ticket)).abandon()
        raise


def _ticket_ttl(
    guard: Guard | AsyncGuard, ttl: Span | None, delay: float, expires: float | None
) -> Span | None:
    """Returns a ticket's TTL: `ttl` plus `delay`, limited by `expires`."""
    if delay <= 0 and expires is None:
        return ttl
    # The lock was just acquired, so its remaining time is close to the client's TTL.
    seconds = guard.remaining if ttl is None else seconds_of("ticket_ttl", ttl)
    seconds = max(seconds, min(seconds + max(delay, 0.0), TTL_MAX_SECONDS))
    return seconds if expires is None else max(min(seconds, expires), TTL_MIN_SECONDS)


def abandon(client: Client, text: str) -> bool:
    """Releases the lock of a job that will not run. Returns `False` if the ticket does not hold it.

    A worker that has adopted the ticket keeps the lock, and a consumed ticket stays consumed.
    """
    try:
        client.adopt(Ticket.decode(text), wait=0).abandon()
    except (NotHeldError, LockContendedError):
        return False
    return True


async def abandon_async(client: AsyncClient, text: str) -> bool:
    """The asyncio version of `abandon`."""
    try:
        (await client.adopt(Ticket.decode(text), wait=0)).abandon()
    except (NotHeldError, LockContendedError):
        return False
    return True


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
    """The Unix time at which the job's delay ended. Without it, the job does not wait in its worker."""

    def turn_options(self) -> dict[str, Any]:
        """Returns the keyword arguments for acquiring the job's lock in turn."""
        wait = 0.0
        if self.turn is not None and self.ready_at is not None:
            wait = max(self.turn_wait - max(time.time() - self.ready_at, 0), 0)
        shares = [seconds * _TURN_WAIT_SHARE for seconds in (self.limit, self.soft_limit) if seconds]
        return {**self.acquire_options(), "wait": min([wait, *shares])}

    def acquire_options(self, ticket: Ticket | None = None) -> dict[str, Any]:
        """Returns the keyword arguments for acquiring or adopting the job's lock."""
        options: dict[str, Any] = {}
        if ticket is not None:
            options["redelivery"] = min(self.redelivery + ticket.ttl, REDELIVERY_MAX_SECONDS)
        if self.limit is not None and self.limit > _LONG_SECONDS:
            # Otherwise a long job loses its lock after an hour. `hold_max` must cover any TTL: one day.
            options["hold_max"] = max(self.limit + _SHUTDOWN_SECONDS, TTL_MAX_SECONDS)
        return options


def decode_ticket(text: str, policy: Policy) -> Ticket:
    """Decodes a job's ticket. If the ticket is from a newer version, requests a requeue."""
    try:
        return Ticket.decode(text)
    except InvalidArgumentError as error:
        if error.ticket_state != "newer" or not policy.has_queue:
            raise
        logger.warning("requeued a job for a worker with a newer version of Quorlock: %s", error)
        raise JobRejected(requeue=True) from error


def adopt_ticket(
    client: Client,
    text: str,
    policy: Policy,
    delivery: Delivery = Delivery(),
    lock: Lock | None = None,
) -> Guard:
    """Adopts a job's ticket and returns its guard.

    `lock` is the job's own lock, if known. A ticket does not show which kind of lock it is for.

    Raises:
        JobRejected: The job must not run now.
        NotHeldError: The ticket has expired, and `policy` fails such jobs.
    """
    ticket = decode_ticket(text, policy)
    options = delivery.acquire_options(ticket)
    if lock is None or ticket.resource not in (lock.name, *lock.names):
        lock = client.mutex(ticket.resource)

    def adopt() -> Guard:
        with requeue_on_outage(policy):
            try:
                return client.adopt(ticket, **options)
            except NotHeldError as error:
                if not _should_relock(error, policy):
                    raise _with_expiry_hint(error) from error
            try:
                return client.adopt(ticket, wait=0, relock=True, **options)
            except LockContendedError as error:
                _reject_held(error, policy)
            except NotHeldError as error:
                # Another delivery of the job adopted the ticket first.
                _should_relock(error, policy)
                raise

    while True:
        try:
            return _outlast_dead_worker(adopt, lock, policy)
        except LockHeld:
            if policy.when_held != "wait":
                raise
        # After the wait, the ticket shows whether another delivery completed the job.
        with requeue_on_outage(policy):
            lock.acquire().abandon()
        if not isinstance(lock, (Mutex, Multi)):
            # A shared lock can be available while the other delivery is still running.
            time.sleep(_POLL_SECONDS)


async def adopt_ticket_async(
    client: AsyncClient, text: str, policy: Policy, delivery: Delivery = Delivery()
) -> AsyncGuard:
    """Adopts a job's ticket and returns its guard. Raises the same errors as `adopt_ticket`."""
    ticket = decode_ticket(text, policy)
    options = delivery.acquire_options(ticket)
    lock = client.mutex(ticket.resource)

    async def adopt() -> AsyncGuard:
        with requeue_on_outage(policy):
            try:
                return await client.adopt(ticket, **options)
            except NotHeldError as error:
                if not _should_relock(error, policy):
                    raise _with_expiry_hint(error) from error
            try:
                return await client.adopt(ticket, wait=0, relock=True, **options)
            except LockContendedError as error:
                _reject_held(error, policy)
            except NotHeldError as error:
                # Another delivery of the job adopted the ticket first.
                _should_relock(error, policy)
                raise

    while True:
        try:
            return await _outlast_dead_worker_async(adopt, lock, policy)
        except LockHeld:
            if policy.when_held != "wait":
                raise
        with requeue_on_outage(policy):
            (await lock.acquire()).abandon()


def lock_of(
    client: Any, key: Any, function: Any, limit: int | None = None
) -> Callable[[tuple[Any, ...], dict[str, Any]], Any]:
    """Returns a function that maps the arguments of `function` to the lock for `key`.

    Raises:
        InvalidArgumentError: `key` is invalid for `function`.
    """
    kind = Lock if isinstance(client, Client) else AsyncLock
    return Locking(client, kind, key, "wait", {}, limit=limit)._lock_of(function)


def check_ticket(text: str, declared_lock: Callable[[], Lock | AsyncLock]) -> None:
    """Applies `check_key` to a ticket's resource. An invalid ticket is left to `adopt_ticket`."""
    try:
        ticket = Ticket.decode(text)
    except InvalidArgumentError:
        return
    check_key(ticket.resource, declared_lock())


def check_key(key: str, lock: Lock | AsyncLock) -> None:
    """Checks that a job is published with the lock that its declared key produces.

    Otherwise the job could run concurrently with a job that has the same arguments and no ticket.

    Raises:
        InvalidArgumentError: `lock` is not the mutex named `key`.
    """
    is_exclusive = isinstance(lock, (Mutex, Multi, AsyncMutex, AsyncMulti))
    if is_exclusive and lock.names == (key,):
        return
    declared_lock = repr(lock.names[0]) if is_exclusive and len(lock.names) == 1 else repr(lock)
    raise invalid(
        "key",
        f"is {key!r}, but the key in the job's decorator is {declared_lock} for these arguments. Use "
        "the same key in both places. Otherwise, two such jobs could run concurrently under "
        "different locks",
    )


def acquire_for_job(lock: Lock, policy: Policy, delivery: Delivery = Delivery()) -> Guard:
    """Acquires the lock of a job that has no ticket.

    Raises:
        JobRejected: The job must not run now.
    """
    options = delivery.acquire_options()

    def acquire() -> Guard:
        with requeue_on_outage(policy):
            if policy.takes_turns:
                begin = lock._native.acquire_in_turn
                outcome = lock._client._run(
                    begin, delivery.turn, subject=lock, **delivery.turn_options()
                )
                return Guard(lock._client, _acquired_in_turn(outcome))
            if policy.when_held == "wait":
                return lock.acquire(**options)
            try:
                return lock.acquire(wait=0, **options)
            except LockContendedError as error:
                _reject_held(error, policy)

    return _outlast_dead_worker(acquire, lock, policy)


async def acquire_for_job_async(
    lock: AsyncLock, policy: Policy, delivery: Delivery = Delivery()
) -> AsyncGuard:
    """Acquires the lock of a job that has no ticket. Raises the same errors as `acquire_for_job`."""
    options = delivery.acquire_options()

    async def acquire() -> AsyncGuard:
        with requeue_on_outage(policy):
            if policy.takes_turns:
                bridge = lock._client._ready()
                call = lock._native.acquire_in_turn(delivery.turn, **delivery.turn_options())
                outcome = await bridge.run(call, lock._client._tracer, lock)
                return AsyncGuard(lock._client, _acquired_in_turn(outcome))
            if policy.when_held == "wait":
                return await lock.acquire(**options)
            try:
                return await lock.acquire(wait=0, **options)
            except LockContendedError as error:
                _reject_held(error, policy)

    return await _outlast_dead_worker_async(acquire, lock, policy)


def _acquired_in_turn(outcome: NativeGuard | tuple[int, float]) -> NativeGuard:
    """Returns the guard from `acquire_in_turn`, or requests a requeue until the job's turn."""
    if isinstance(outcome, tuple):
        raise LockHeld(requeue=True, turn=Turn(*outcome))
    return outcome


def inspect_returned(result: Any, guard: Guard | AsyncGuard, policy: Policy, function: Any) -> None:
    """Keeps the lock for unfinished work in the result of `function`, which a queue has run.

    Raises:
        InvalidArgumentError: The call only created a generator or coroutine, so the job has not run.
    """
    hold_for(result, guard, inspect_result=policy.inspect_result, function=function)


def detach_for_retry(guard: Guard, seconds: float) -> str | None:
    """Returns a ticket for a job's next attempt, or `None` if that attempt must reacquire the lock.

    Never raises `QuorlockError`, which would replace the job's own error and prevent its retry.
    """
    try:
        return guard.detach(min(seconds, TTL_MAX_SECONDS)).encode()
    except QuorlockError:
        guard.abandon()
        return None


async def detach_for_retry_async(guard: AsyncGuard, seconds: float) -> str | None:
    """The asyncio version of `detach_for_retry`."""
    try:
        return (await guard.detach(min(seconds, TTL_MAX_SECONDS))).encode()
    except QuorlockError:
        guard.abandon()
        return None


def _with_expiry_hint(error: NotHeldError) -> NotHeldError:
    """Returns a copy of an expired ticket's error that also mentions the `expired` option."""
    hint = 'the ticket expired while the job was queued. Increase ticket_ttl, or set expired="relock"'
    late = NotHeldError(f"{error}; {hint}")
    late.__dict__.update(error.__dict__, message=f"{error.message}; {hint}")
    return late


def _should_relock(error: NotHeldError, policy: Policy) -> bool:
    """Returns whether to reacquire a rejected ticket's lock. Raises if the job must not run now."""
    if error.ticket_state == "spent":
        raise JobRejected(requeue=False) from error
    if error.ticket_state == "adopted":
        _reject_held(error, policy)
    if policy.expired == "skip":
        raise JobRejected(requeue=False) from error
    return policy.expired == "relock"


def _reject_held(error: QuorlockError, policy: Policy) -> NoReturn:
    """Raises the exception that `when_held` specifies for a job whose lock is held."""
    if policy.when_held == "fail":
        # Like `locked`, report contention even if the holder is another delivery of this job.
        contended = LockContendedError(str(error))
        contended.__dict__.update(error.__dict__)
        raise contended from error
    if policy.when_held == "skip":
        raise JobSkipped(requeue=False) from error
    raise LockHeld(requeue=True) from error


@contextlib.contextmanager
def requeue_on_outage(policy: Policy) -> Generator[None, None, None]:
    """Requests a requeue if there is no quorum. Otherwise an outage could fail the job permanently.

    Rejected credentials and ACL errors are treated alike, so that a mistake in a password rotation does
    not fail every queued job.
    """
    try:
        yield
    except (QuorumUnavailableError, ConfigError) as error:
        is_node_error = isinstance(error, QuorumUnavailableError) or bool(error.outcomes)
        if not is_node_error or policy.when_held == "fail" or not policy.has_queue:
            raise
        logger.warning("requeued a job because the lock servers are unavailable: %s", error)
        raise JobRejected(requeue=True) from error


def _outlast_dead_worker(attempt: Callable[[], Guard], lock: Lock, policy: Policy) -> Guard:
    """Repeats `attempt` for a redelivered job until the lease of its previous worker has expired.

    Otherwise `when_held="skip"` would drop the job because its own dead worker holds the lock. A
    live holder renews its lease in the meantime, and the job is skipped.
    """
    deadline = None
    while True:
        is_last = not policy.is_redelivery or (deadline is not None and time.monotonic() >= deadline)
        try:
            return attempt()
        except JobSkipped:
            if is_last:
                raise
        if deadline is None:
            deadline = _expiry(lock, lock._client.inspect(lock.names[0]))
        time.sleep(_pause_before(deadline))


async def _outlast_dead_worker_async(
    attempt: Callable[[], Awaitable[AsyncGuard]], lock: AsyncLock, policy: Policy
) -> AsyncGuard:
    """The asyncio version of `_outlast_dead_worker`."""
    deadline = None
    while True:
        is_last = not policy.is_redelivery or (deadline is not None and time.monotonic() >= deadline)
        try:
            return await attempt()
        except JobSkipped:
            if is_last:
                raise
        if deadline is None:
            deadline = _expiry(lock, await lock._client.inspect(lock.names[0]))
        await asyncio.sleep(_pause_before(deadline))


def _expiry(lock: Lock | AsyncLock, inspection: Inspection) -> float:
    """Returns the monotonic time by which a dead worker's lease on `lock` has expired."""
    option = lock._client._reporter.ttl
    ttl = DEFAULT_TTL_SECONDS if option is None else seconds_of("ttl", option)
    if isinstance(lock, (Semaphore, AsyncSemaphore)):
        # An inspection does not show when permits expire. Workers acquire them with the client's TTL.
        leases = [ttl]
    elif hasattr(lock, "mode"):
        leases = [sharer.remaining for node in inspection.nodes for sharer in node.sharers]
    else:
        leases = [node.remaining or 0.0 for node in inspection.nodes]
    longest = max(ttl, _DEAD_SECONDS_MAX)
    left = max((lease for lease in leases if lease <= longest), default=0.0)
    return time.monotonic() + left + _MARGIN_SECONDS


def _pause_before(deadline: float) -> float:
    return min(max(deadline - time.monotonic(), 0.0), _POLL_SECONDS)


_job: ContextVar[object] = ContextVar("quorlock_job", default=None)


@contextlib.contextmanager
def job_scope(guard: Any, job: object = None) -> Generator[None, None, None]:
    """Makes `guard` the current guard. If given, `job` becomes the current job."""
    scope_token, job_before = _scopes.begin(guard), _job.set(_job.get() if job is None else job)
    try:
        yield
    finally:
        _job.reset(job_before)
        _scopes.end(scope_token)


def is_current_job(job: object) -> bool:
    """Returns whether the calling code runs inside `job`, which already holds its lock."""
    return _job.get() == job
