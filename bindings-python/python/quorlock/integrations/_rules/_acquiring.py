"""Decides whether one delivery of a job runs, and acquires its locks.

The rules are written once, as coroutines. With a blocking client they never suspend, and
`run_blocking` runs them without an event loop.
"""

import asyncio
import contextlib
import inspect
import time
from collections.abc import Awaitable, Callable, Coroutine, Generator, Mapping
from dataclasses import replace
from typing import Any, NoReturn, TypeAlias, TypeVar, overload
from weakref import WeakKeyDictionary

from quorlock._option_types import DEFAULT_TTL_SECONDS
from quorlock._quorlock import NativeGuard, seconds_of, verdict_of
from quorlock._runtime._events import logger
from quorlock.async_client import AsyncClient
from quorlock.async_guard import AsyncGuard
from quorlock.async_lock import AsyncLock
from quorlock.async_once import AsyncOnce
from quorlock.client import Client
from quorlock.errors import ClientClosedError, LockContendedError, NotHeldError, QuorlockError, invalid
from quorlock.guard import Guard
from quorlock.integrations._rules._jobs import (
    FIELD,
    POSTPONED,
    Delivery,
    JobDone,
    JobRejected,
    JobSkipped,
    LockHeld,
    Policy,
)
from quorlock.integrations._rules._keys import AnyClient, Extent, Key
from quorlock.integrations._rules._pairs import pair
from quorlock.integrations._rules._requeue import Turn
from quorlock.lock import Lock
from quorlock.once import Once
from quorlock.reports import Inspection
from quorlock.ticket import Ticket

T = TypeVar("T")

AnyGuard: TypeAlias = Guard | AsyncGuard

# A lease that outlives both this and the client's TTL belongs to a queued job, not to a dead worker.
_DEAD_SECONDS_MAX = 60.0
_MARGIN_SECONDS = 0.05
_POLL_SECONDS = 0.25
_RETENTION_MIN_SECONDS = 1.0

_UNKNOWN_LOCK = (
    "the job's ticket has not expired, but the nodes have no record of its lock. Check that the worker "
    "uses the same nodes and key_prefix as the publisher. If the settings match, the lock was "
    "released, the job requeued itself, its publisher or worker crashed, or the nodes lost their data"
)
_EXPIRED_IN_QUEUE = (
    "the job's ticket expired before the job could run, so a duplicate of the job can be published "
    "and run too. Publish the job with client.once(name, retention), or increase ticket_ttl"
)

_warned: WeakKeyDictionary[AnyClient, set[str]] = WeakKeyDictionary()


def run_blocking(rule: Coroutine[object, None, T]) -> T:
    """Returns the result of a coroutine that was given a blocking client."""
    try:
        rule.send(None)
    except StopIteration as finished:
        result: T = finished.value
        return result
    rule.close()
    raise RuntimeError("a blocking queue adapter was given an asynchronous client or lock")


@overload
async def settled(value: Awaitable[T]) -> T: ...
@overload
async def settled(value: Awaitable[T] | T) -> T: ...
async def settled(value: object) -> object:
    """Returns the result of a call on a blocking or an asyncio object."""
    return await value if inspect.isawaitable(value) else value


async def pause(client: AnyClient, seconds: float) -> None:
    """Sleeps in the way that suits `client`."""
    if isinstance(client, AsyncClient):
        await asyncio.sleep(seconds)
    else:
        time.sleep(seconds)  # noqa: ASYNC251 - `run_blocking` runs this without an event loop.


async def acquire(
    client: AnyClient,
    ticket: str | None,
    key: Key | None,
    policy: Policy,
    delivery: Delivery,
) -> AnyGuard:
    """Returns one guard for the locks of a job that has a ticket, a key, or both.

    Raises:
        JobRejected: The job must not run now.
        NotHeldError: The ticket has expired, and `policy` fails such jobs.
    """
    with requeue_on_outage(policy):
        if ticket is None:
            assert key is not None
            return await _acquire_key(key, policy, delivery)
        decoded = Ticket.decode(ticket)
        if key is None:
            return await _adopt(client, decoded, policy, delivery)
        carried, wanted = Extent.of_ticket(decoded), Extent.of_key(key)
        if carried.covers(wanted):
            return await _adopt(client, decoded, policy, delivery, key)
        if not carried.overlaps(wanted):
            return await _adopt_with_key(client, decoded, key, policy, delivery)
        if wanted.family == "mutex" and (other_names := wanted.names - carried.names):
            rest = client.multi(sorted(other_names))
            return await _adopt_with_key(client, decoded, rest, policy, delivery)
        if isinstance(key, (Once, AsyncOnce)):
            if carried.names != wanted.names:
                await release_unrun(client, ticket)
                problem = "returned a run-once lock whose name is part of the job's multi-resource lock"
                raise invalid("key", f"{problem}. Use another name")
            if key._client is client:
                return await _adopt_as_once(client, decoded, key, policy, delivery)
        # The key is a stronger form of the ticket's lock, such as a write lock, and replaces it.
        # An earlier delivery may have released the ticket here, which is not an expiry.
        ticket_policy = policy.with_relock() if _has_time_left(decoded) else policy
        await abandon_guard(await _adopt(client, decoded, ticket_policy, delivery))
        return await _acquire_key(key, policy, delivery)


async def copy_delay(
    client: AnyClient, ticket: str | None, key: Key | None, policy: Policy, held: LockHeld
) -> float:
    """Returns the seconds that a run-once job should wait for its pause or its queued retry, or 0."""
    name = getattr(held.__cause__, "resource", None)
    decoded = None if ticket is None else Ticket.decode(ticket)
    if isinstance(key, (Once, AsyncOnce)) and key.name == name:
        client, name = key._client, key.name
    elif decoded is not None and decoded.is_once and decoded.resource == name:
        name = decoded.resource
    else:
        return 0.0
    # The engine includes the pause only if it gets the ticket.
    native = decoded._native if decoded is not None and policy.obeys_pause and policy.relocks else None
    try:
        if isinstance(client, AsyncClient):
            return float(await client._ready().run(client._native.copy_delay(name, native)))
        return float(client._run(client._native.copy_delay, name, native))
    except QuorlockError:
        return 0.0


async def abandon_ticket(
    client: AnyClient, text: str, *, is_given_back: bool = False, is_postponed: bool = False
) -> bool:
    """Releases the lock of a job that will not run. Returns `False` if the ticket does not hold it.

    A worker that has adopted the ticket keeps the lock, and a consumed ticket stays consumed. With
    `is_given_back`, a worker that still receives the job treats its ticket as expired.
    """
    ticket = Ticket.decode(text)
    try:
        guard = await reclaim(client, ticket, is_postponed=is_postponed)
    except QuorlockError as error:
        if verdict(error) in ("done", "held", "expired"):
            return False
        raise
    try:
        if is_given_back:
            await record_given_back(client, ticket)
    finally:
        await abandon_guard(guard)
    return True


async def reclaim(client: AnyClient, ticket: Ticket, *, is_postponed: bool = False) -> AnyGuard:
    """Adopts `ticket` only if its job still has the lock. `adopt` could take it from another job."""
    if is_postponed:
        try:
            return await reclaim(client, ticket)
        except NotHeldError as error:
            if error.ticket_state != "adopted":
                raise
        # This takes over the ticket that keeps the job's lock, and fails if the job is running.
        return await settled(client.adopt(ticket, wait=0))
    begin = client._native.reclaim
    if isinstance(client, AsyncClient):
        bridge = client._ready()
        return AsyncGuard(client, await bridge.run(begin(ticket._native), client._tracer, ticket))
    return Guard(client, client._run(begin, ticket._native, subject=ticket))


async def release_discarded(client: AnyClient, fields: Mapping[str, Any]) -> None:
    """Works like `release_unrun` for the message with `fields`, also if its job has postponed it."""
    if ticket := fields.get(FIELD):
        with contextlib.suppress(QuorlockError):
            await abandon_ticket(client, ticket, is_postponed=bool(fields.get(POSTPONED)))


async def release_unrun(client: AnyClient, ticket: str | None) -> None:
    """Releases the lock of a job that will not run. On an error, lets the ticket expire."""
    if ticket is not None:
        with contextlib.suppress(QuorlockError):
            await abandon_ticket(client, ticket)


def abandon(client: Client, text: str, *, is_given_back: bool = False) -> bool:
    """The blocking version of `abandon_ticket`."""
    return run_blocking(abandon_ticket(client, text, is_given_back=is_given_back))


async def record_given_back(client: AnyClient, ticket: Ticket) -> None:
    """Makes a worker treat `ticket` as expired once its lock is gone. Logs an error from the nodes."""
    await write_record(_given_back(client, ticket), 'the job may still run with expired="skip"')


async def write_record(record: Once | AsyncOnce, consequence: str) -> None:
    """Marks `record` as done. If the nodes fail, logs the error with its `consequence`."""
    try:
        guard: AnyGuard | None = await settled(record.begin(wait=0))
        if guard is not None:
            await settled(guard.complete())
    except QuorlockError as error:
        mark_own(error)
        logger.warning("%s: %s", consequence, error)


def mark_own(error: QuorlockError) -> None:
    """Notes that no job has seen `error`, so that running jobs can still be recorded."""
    if isinstance(error, ClientClosedError):
        ClientClosedError._count -= 1


def _given_back(client: AnyClient, ticket: Ticket) -> Once | AsyncOnce:
    """Returns the record that a ticket was released on purpose, and not because a process died."""
    return client.once(f"{FIELD}_released:{ticket.id}", max(ticket.ttl, _RETENTION_MIN_SECONDS))


async def abandon_guard(guard: AnyGuard) -> None:
    """Abandons `guard`, and waits for the release."""
    if isinstance(guard, AsyncGuard):
        await guard._abandon_and_wait()
    else:
        guard.abandon()


def verdict(error: QuorlockError) -> str:
    """Returns the engine's classification of an error from acquiring a job's lock."""
    return verdict_of(error.code, error.ticket_state, bool(error.outcomes))


async def _adopt_with_key(
    client: AnyClient, ticket: Ticket, key: Key, policy: Policy, delivery: Delivery
) -> AnyGuard:
    """Acquires `key` and then adopts `ticket`, so that a requeued job keeps a valid ticket."""
    # The holder of the ticket's lock may need the key, so do not wait for that lock with the key.
    impatient = replace(policy, when_held="retry") if policy.when_held == "wait" else policy
    while True:
        try:
            keyed = await _acquire_key(key, policy, delivery)
        except JobRejected as rejection:
            if not rejection.requeue:
                await release_unrun(client, ticket.encode())
            raise
        try:
            adopted = await _adopt(client, ticket, impatient, delivery)
        except BaseException as error:
            await abandon_guard(keyed)
            if not isinstance(error, LockHeld) or policy.when_held != "wait":
                raise
            if _is_overdue(ticket, policy):
                await abandon_guard(await _adopt(client, ticket, policy, delivery))
            else:
                await _wait_until_free(client.mutex(ticket.resource))
            continue
        guard = pair(adopted, keyed)
        if keyed.is_held:
            return guard
        await abandon_guard(guard)


async def _adopt_as_once(
    client: AnyClient, ticket: Ticket, key: Once | AsyncOnce, policy: Policy, delivery: Delivery
) -> AnyGuard:
    """Adopts the ticket for `key`'s mutex as a run-once lock, which records both as done."""
    once_ticket = Ticket(key._native.ticket_from(ticket._native))
    try:
        return await _adopt(client, once_ticket, replace(policy, obeys_pause=False), delivery)
    except JobDone:
        await release_unrun(client, ticket.encode())
        raise


async def _adopt(
    client: AnyClient, ticket: Ticket, policy: Policy, delivery: Delivery, key: Key | None = None
) -> AnyGuard:
    """Adopts `ticket`. If the ticket is for the job's `key`, a wait for the lock uses that key."""
    options = delivery.adopt_options(ticket)
    lock = client.mutex(ticket.resource) if key is None else _lock_under(key)
    is_overdue = _is_overdue(ticket, policy)
    # Unlike a plain wait, a waiting adoption notices when the lock passes to a queued copy.
    wait = None if is_overdue and policy.when_held == "wait" else 0
    # Without a relock, a ticket that expires during the pause would drop or fail its job.
    if policy.obeys_pause and policy.relocks and ticket.is_once:
        ticket = Ticket(ticket._native.obeying_pause())

    async def attempt() -> AnyGuard:
        if not is_overdue:
            try:
                return await settled(client.adopt(ticket, **options))
            except QuorlockError as error:
                _reject_unless_expired(error, policy)
                await _apply_expired(client, ticket, error, policy)
        try:
            return await settled(client.adopt(ticket, wait=wait, relock=True, **options))
        except QuorlockError as error:
            _reject_unless_expired(error, policy)
            raise

    while True:
        try:
            return await _outlast_dead_worker(attempt, lock, policy)
        except LockHeld:
            if policy.when_held != "wait":
                raise
        # After the wait, the ticket shows whether another delivery completed the job.
        await _wait_until_free(lock)


def _is_overdue(ticket: Ticket, policy: Policy) -> bool:
    """Returns whether a run-once ticket has expired and relocks, which is normal in a backlog."""
    return policy.relocks and ticket.is_once and not _has_time_left(ticket)


async def _wait_until_free(lock: Lock | AsyncLock) -> None:
    guard: AnyGuard = await settled(lock.acquire())
    await abandon_guard(guard)
    if Extent.of_key(lock).family != "mutex":
        # A shared lock can be available while the other delivery is still running.
        await pause(lock._client, _POLL_SECONDS)


def _lock_under(key: Key) -> Lock | AsyncLock:
    """Returns the lock that the holder of `key` holds. A run-once job holds the mutex of its name."""
    return key._client.mutex(key.name) if isinstance(key, (Once, AsyncOnce)) else key


def _reject_unless_expired(error: QuorlockError, policy: Policy) -> None:
    """Raises the exception for an error from adopting a ticket. Returns if the ticket has expired."""
    outcome = verdict(error)
    if outcome == "done":
        raise JobDone(requeue=False) from error
    if outcome == "held":
        _reject_held(error, policy)
    if outcome != "expired":
        raise error


async def _apply_expired(
    client: AnyClient, ticket: Ticket, error: QuorlockError, policy: Policy
) -> None:
    """Applies the `expired` option to a ticket whose lock is gone. Returns if the job relocks."""
    if policy.has_started:
        return
    has_time_left = _has_time_left(ticket)
    is_early = has_time_left and not await settled(_given_back(client, ticket).is_done())
    if is_early and not policy.is_redelivery:
        _warn_once(client, ticket, _UNKNOWN_LOCK)
    elif not has_time_left and not ticket.is_once:
        _warn_once(client, ticket, _EXPIRED_IN_QUEUE)
    if policy.expired == "fail":
        cause = _UNKNOWN_LOCK if is_early else "the ticket expired while the job was queued"
        remedy = "To run such jobs," if is_early else "Increase ticket_ttl, or"
        hint = f'{cause}. {remedy} set expired="relock"'
        late = NotHeldError(f"{error}; {hint}")
        late.__dict__.update(error.__dict__, message=f"{error.message}; {hint}")
        raise late from error
    # "skip" is for jobs that waited too long or were given back, and not if a publisher or worker died.
    if policy.expired == "skip" and not is_early:
        raise JobRejected(requeue=False) from error


def _has_time_left(ticket: Ticket) -> bool:
    return ticket._native.has_time_left(int(time.time() * 1000))


def _warn_once(client: AnyClient, ticket: Ticket, message: str) -> None:
    logged = _warned.setdefault(client, set())
    if message not in logged:
        logged.add(message)
        logger.warning("lock %r: %s", ticket.resource, message)


async def _acquire_key(key: Key, policy: Policy, delivery: Delivery) -> AnyGuard:
    """Acquires the lock that a job's key produces."""
    wait = None if policy.when_held == "wait" else 0

    async def attempt() -> AnyGuard:
        guard: AnyGuard | None
        try:
            if isinstance(key, (Once, AsyncOnce)):
                guard = await settled(key.begin(wait=wait))
            elif policy.takes_turns:
                guard = await _acquire_in_turn(key, delivery)
            else:
                guard = await settled(key.acquire(wait=wait))
        except QuorlockError as error:
            if verdict(error) != "held" or policy.when_held == "wait":
                raise
            _reject_held(error, policy)
        if guard is None:
            raise JobDone(requeue=False)
        return guard

    keyed = await _outlast_dead_worker(attempt, _lock_under(key), policy)
    # Without a queue, the call may be a step of another job, which `close` must not disturb.
    if policy.has_queue:
        try:
            keyed._native.begin_job()
        except ClientClosedError:
            await abandon_guard(keyed)
            raise
    return keyed


async def _acquire_in_turn(lock: Lock | AsyncLock, delivery: Delivery) -> AnyGuard:
    """Acquires `lock`, or requests a requeue until the job's turn."""
    begin, options = lock._native.acquire_in_turn, delivery.turn_options()
    outcome: NativeGuard | tuple[int, float]
    if isinstance(lock, AsyncLock):
        bridge = lock._client._ready()
        outcome = await bridge.run(begin(delivery.turn, **options), lock._client._tracer, lock)
    else:
        outcome = lock._client._run(begin, delivery.turn, subject=lock, **options)
    if isinstance(outcome, tuple):
        raise LockHeld(requeue=True, turn=Turn(*outcome))
    return (AsyncGuard if isinstance(lock, AsyncLock) else Guard)(lock._client, outcome)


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
def requeue_on_outage(policy: Policy) -> Generator[None]:
    """Requests a requeue if only a later delivery can get the lock, for example after an outage."""
    try:
        yield
    except QuorlockError as error:
        if verdict(error) != "unavailable" or not policy.has_queue:
            raise
        if error.ticket_state == "newer":
            logger.warning("requeued a job for a worker with a newer version of Quorlock: %s", error)
        elif not isinstance(error, ClientClosedError):
            if policy.when_held == "fail":
                raise
            logger.warning("requeued a job because the lock servers are unavailable: %s", error)
        raise JobRejected(requeue=True) from error


async def _outlast_dead_worker(
    attempt: Callable[[], Coroutine[Any, Any, AnyGuard]], lock: Lock | AsyncLock, policy: Policy
) -> AnyGuard:
    """Repeats `attempt` for a redelivered job until the lease of its previous worker has expired.

    Otherwise `when_held="skip"` would drop the job because its own dead worker holds the lock. A
    live holder renews its lease in the meantime, and the job is skipped.
    """
    deadline = None
    while True:
        is_last = not policy.is_redelivery or (deadline is not None and time.monotonic() >= deadline)
        try:
            return await attempt()
        except JobSkipped:
            if is_last:
                raise
        if deadline is None:
            inspection: Inspection = await settled(lock._client.inspect(lock.names[0]))
            deadline = _expiry(lock, inspection)
        await pause(lock._client, min(max(deadline - time.monotonic(), 0.0), _POLL_SECONDS))


def job_lock_ttl(client: AnyClient) -> float:
    """Returns the TTL in seconds with which `client` acquires the lock of a job."""
    option = client._reporter.ttl
    return DEFAULT_TTL_SECONDS if option is None else seconds_of("ttl", option)


def _expiry(lock: Lock | AsyncLock, inspection: Inspection) -> float:
    """Returns the monotonic time by which a dead worker's lease on `lock` has expired."""
    ttl = job_lock_ttl(lock._client)
    family = Extent.of_key(lock).family
    if family == "semaphore":
        # An inspection does not show when permits expire. Workers acquire them with the client's TTL.
        leases = [ttl]
    elif family == "rwlock":
        leases = [sharer.remaining for node in inspection.nodes for sharer in node.sharers]
    else:
        leases = [node.remaining or 0.0 for node in inspection.nodes]
    longest = max(ttl, _DEAD_SECONDS_MAX)
    left = max((lease for lease in leases if lease <= longest), default=0.0)
    return time.monotonic() + left + _MARGIN_SECONDS
