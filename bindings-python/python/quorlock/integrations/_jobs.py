"""What all queues have in common: taking a lock for a job, and what a refused ticket means."""

from __future__ import annotations

import asyncio
import contextlib
import time
from contextvars import ContextVar
from dataclasses import dataclass, replace
from types import FunctionType
from typing import TYPE_CHECKING, Any, Literal, NoReturn, TypeAlias, TypeVar

from quorlock import _work
from quorlock._deferred_results import hold_for
from quorlock._hearing import logger
from quorlock._quorlock import seconds_of
from quorlock.async_client import AsyncClient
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
from quorlock.lock import Lock, Multi, Mutex
from quorlock.locked import Locking
from quorlock.options import flag_of
from quorlock.semaphore import Semaphore
from quorlock.ticket import Ticket

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Generator

    from quorlock.async_guard import AsyncGuard
    from quorlock.guard import Guard
    from quorlock.options import Span
    from quorlock.reports import Inspection

T = TypeVar("T")

WhenHeld: TypeAlias = Literal["retry", "skip", "wait", "fail"]
Expired: TypeAlias = Literal["relock", "fail", "skip"]
Unlocked: TypeAlias = Literal["fail", "run", "lock"]

FIELD = "quorlock_ticket"
"""Under this name a ticket travels in a job."""

TRIED = f"{FIELD}_tried"
"""Under this name a job says that a try of it had the lock, where its queue counts others as well."""

REQUEUES = f"{FIELD}_requeues"
"""The job field that counts how many times in a row the job was requeued."""

_TICKET_SECONDS_MAX = 86_400.0
_TICKET_SECONDS_MIN = 0.01
_REDELIVERY_SECONDS_MAX = 366 * 86_400.0

# Jobs that may run for longer need their lock for longer than a client holds one by default.
_LONG_SECONDS = 3500.0
_ENDING_SECONDS = 60.0

# A lease that outlives both this and the client's TTL belongs to a queued job, not to a dead worker.
_DEAD_SECONDS_MAX = 60.0
_DEFAULT_TTL_SECONDS = 10.0
_LATE_SECONDS = 0.05
_POLL_SECONDS = 0.25


@dataclass(frozen=True)
class Policy:
    """What to do with a job whose ticket is refused, or that has none."""

    when_held: WhenHeld = "retry"
    expired: Expired = "relock"
    unlocked: Unlocked = "fail"
    came_before: bool = False
    """Whether it was delivered before, to a worker that may have died and have its lock still."""
    has_queue: bool = True
    """Whether there is a queue that the job can be put back into."""
    inspect_result: bool = True
    """Whether unfinished work in the job's result keeps the lock."""

    @staticmethod
    def of(
        when_held: WhenHeld | None,
        busy: WhenHeld | None,
        expired: Expired,
        unlocked: Unlocked | None = None,
        key: Any = None,
        inspect_result: bool = True,
    ) -> Policy:
        """The options of an adapter, checked together; ``busy`` is the older name of ``when_held``."""
        if busy is not None and when_held is not None:
            raise invalid("busy", "is the older name of when_held: give only one of them")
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
            raise invalid("key", 'says what unlocked="lock" locks: give both, or the key alone')
        return Policy(held, expired, unlocked, inspect_result=flag_of("inspect_result", inspect_result))

    def after(self, tries: int) -> Policy:
        """The policy after so many tries: the work has begun, so the next one takes the lock afresh."""
        return replace(self, expired="relock") if tries else self

    def delivered(self, before: bool) -> Policy:
        """The policy for a job that may have been delivered before."""
        return replace(self, came_before=before)

    def in_place(self) -> Policy:
        """The policy where the job runs without a queue that it could be put back into: it waits."""
        when_held = "wait" if self.when_held == "retry" else self.when_held
        return replace(self, when_held=when_held, has_queue=False)

    def without_lock(self, message: str) -> None:
        """For a job that was published without a lock.

        Raises:
            NotHeldError: With this message, unless such jobs may run.
        """
        if self.unlocked == "fail":
            raise NotHeldError(message)


def check_client(client: Any, kind: type) -> None:
    """Refuses what is certainly no client of this kind.

    Raises:
        InvalidArgumentError: It is one of the other kind, or a function that is being decorated.
    """
    if isinstance(client, FunctionType):
        raise invalid("client", "is missing: name it in parentheses, before what is decorated")
    if isinstance(client, (str, Client, AsyncClient)) and not isinstance(client, kind):
        raise invalid("client", f"must be {kind.__name__}, is {type(client).__name__}")


class Refused(Exception):
    """The job must not run now: try it again later, or not at all."""

    def __init__(self, again: bool) -> None:
        super().__init__(again)
        self.again = again


class Held(Refused):
    """Somebody has the job's lock: try it again later."""


class LeftOut(Refused):
    """Somebody has the job's lock: it is left out."""


def publish(
    client: Client,
    key: str,
    ttl: Span | None,
    send: Callable[[str], T],
    delay: float = 0.0,
    expires: float | None = None,
) -> T | None:
    """Locks ``key`` and has the ticket sent; ``None`` where somebody has the lock already.

    Where the job may begin only after ``delay`` seconds, the ticket is good for so much longer; and no
    longer than it ``expires``, after which its queue drops it.
    """
    guard = client.mutex(key).try_acquire()
    if guard is None:
        return None
    with guard:
        ticket = guard.detach(_lasting(guard, ttl, delay, expires))
    try:
        return send(ticket.encode())
    except BaseException:
        # Whether the job is in the queue all the same is not known: its work is not done.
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
    """As `publish`."""
    guard = await client.mutex(key).try_acquire()
    if guard is None:
        return None
    async with guard:
        ticket = await guard.detach(_lasting(guard, ttl, delay, expires))
    try:
        return await send(ticket.encode())
    except BaseException:
        with contextlib.suppress(QuorlockError):
            (await client.adopt(ticket)).abandon()
        raise


def _lasting(
    guard: Guard | AsyncGuard, ttl: Span | None, delay: float, expires: float | None
) -> Span | None:
    """How long a ticket is good whose job begins after ``delay`` seconds, and before it ``expires``."""
    if delay <= 0 and expires is None:
        return ttl
    # A lock that was taken a moment ago has its whole ttl before it.
    seconds = guard.remaining if ttl is None else seconds_of("ticket_ttl", ttl)
    seconds = max(seconds, min(seconds + max(delay, 0.0), _TICKET_SECONDS_MAX))
    return seconds if expires is None else max(min(seconds, expires), _TICKET_SECONDS_MIN)


def abandon(client: Client, text: str) -> bool:
    """Gives back the lock of a job that will not run; false where the job does not have it any more.

    A worker that has taken it over keeps it, and a ticket that is used up stays so.
    """
    try:
        client.adopt(Ticket.decode(text), wait=0).abandon()
    except (NotHeldError, LockContendedError):
        return False
    return True


async def abandon_async(client: AsyncClient, text: str) -> bool:
    """As `abandon`."""
    try:
        (await client.adopt(Ticket.decode(text), wait=0)).abandon()
    except (NotHeldError, LockContendedError):
        return False
    return True


@dataclass(frozen=True)
class Delivery:
    """What a queue says of a job that it has delivered."""

    redelivery: float = 0.0
    """Seconds after which it may deliver the job again, not counted how long that waits then."""
    limit: float | None = None
    """Seconds after which it ends the job, where it does."""

    def terms(self, ticket: Ticket | None = None) -> dict[str, Any]:
        """How to take the job's lock."""
        terms: dict[str, Any] = {}
        if ticket is not None:
            terms["redelivery"] = min(self.redelivery + ticket.ttl, _REDELIVERY_SECONDS_MAX)
        if self.limit is not None and self.limit > _LONG_SECONDS:
            # Else the lock of a long job is lost after an hour. No ttl is longer than a day.
            terms["hold_max"] = max(self.limit + _ENDING_SECONDS, _TICKET_SECONDS_MAX)
        return terms


def _read(text: str, policy: Policy) -> Ticket:
    """The ticket of a job. One that only a newer version can read is put back, for its workers."""
    try:
        return Ticket.decode(text)
    except InvalidArgumentError as error:
        if error.ticket_state != "newer" or not policy.has_queue:
            raise
        logger.warning("a job is put back for a worker that is upgraded: %s", error)
        raise Refused(again=True) from error


def take(
    client: Client,
    text: str,
    policy: Policy,
    delivery: Delivery = Delivery(),
    lock: Lock | None = None,
) -> Guard:
    """Adopts a job's ticket and returns its guard.

    ``lock`` is the job's own lock, if known. A ticket does not show which kind of lock it is for.

    Raises:
        Refused: The job must not run now.
        NotHeldError: The ticket has expired, and ``policy`` fails such jobs.
    """
    ticket = _read(text, policy)
    terms = delivery.terms(ticket)
    if lock is None or ticket.resource not in (lock.name, *lock.names):
        lock = client.mutex(ticket.resource)

    def adopt() -> Guard:
        with _nodes_answering(policy):
            try:
                return client.adopt(ticket, **terms)
            except NotHeldError as error:
                if not _relocks(error, policy):
                    raise _late(error) from error
            try:
                return client.adopt(ticket, wait=0, relock=True, **terms)
            except LockContendedError as error:
                _refuse(error, policy)
            except NotHeldError as error:
                # Another delivery was first.
                _relocks(error, policy)
                raise

    while True:
        try:
            return _outlast_dead_worker(adopt, lock, policy)
        except Held:
            if policy.when_held != "wait":
                raise
        # After the wait, the ticket shows whether another delivery completed the job.
        with _nodes_answering(policy):
            lock.acquire().abandon()
        if not isinstance(lock, (Mutex, Multi)):
            # A shared lock can be available while the other delivery is still running.
            time.sleep(_POLL_SECONDS)


async def take_async(
    client: AsyncClient, text: str, policy: Policy, delivery: Delivery = Delivery()
) -> AsyncGuard:
    """Adopts a job's ticket and returns its guard. Raises the same errors as `take`."""
    ticket = _read(text, policy)
    terms = delivery.terms(ticket)
    lock = client.mutex(ticket.resource)

    async def adopt() -> AsyncGuard:
        with _nodes_answering(policy):
            try:
                return await client.adopt(ticket, **terms)
            except NotHeldError as error:
                if not _relocks(error, policy):
                    raise _late(error) from error
            try:
                return await client.adopt(ticket, wait=0, relock=True, **terms)
            except LockContendedError as error:
                _refuse(error, policy)
            except NotHeldError as error:
                # Another delivery was first.
                _relocks(error, policy)
                raise

    while True:
        try:
            return await _outlast_dead_worker_async(adopt, lock, policy)
        except Held:
            if policy.when_held != "wait":
                raise
        with _nodes_answering(policy):
            (await lock.acquire()).abandon()


def lock_of(client: Any, key: Any, function: Any) -> Callable[[tuple[Any, ...], dict[str, Any]], Any]:
    """What a job of ``function`` locks that was published without a lock, by its arguments.

    Raises:
        InvalidArgumentError: The key cannot be made of them.
    """
    kind = Lock if isinstance(client, Client) else AsyncLock
    return Locking(client, kind, key, "wait", {})._lock_of(function)


def check_ticket(text: str, own: Callable[[], Lock | AsyncLock]) -> None:
    """As `check_key`, for the lock of a job's ticket; what is wrong with the ticket, `take` tells."""
    try:
        ticket = Ticket.decode(text)
    except InvalidArgumentError:
        return
    check_key(ticket.resource, own())


def check_key(key: str, lock: Lock | AsyncLock) -> None:
    """Refuses a job that comes with the lock of ``key``, where by its own key it has another one.

    An ordinary job of the same work would run at the same time.

    Raises:
        InvalidArgumentError: It names both.
    """
    is_exclusive = isinstance(lock, (Mutex, Multi, AsyncMutex, AsyncMulti))
    if is_exclusive and lock.names == (key,):
        return
    own = repr(lock.names[0]) if is_exclusive and len(lock.names) == 1 else repr(lock)
    raise invalid(
        "key",
        f"is {key!r}, but the key that the job was declared with makes {own} of its arguments: "
        "both would run at once",
    )


def lock_now(lock: Lock, policy: Policy, delivery: Delivery = Delivery()) -> Guard:
    """Acquires the lock of a job that has no ticket.

    Raises:
        Refused: The job must not run now.
    """
    terms = delivery.terms()

    def acquire() -> Guard:
        with _nodes_answering(policy):
            if policy.when_held == "wait":
                return lock.acquire(**terms)
            try:
                return lock.acquire(wait=0, **terms)
            except LockContendedError as error:
                _refuse(error, policy)

    return _outlast_dead_worker(acquire, lock, policy)


async def lock_now_async(
    lock: AsyncLock, policy: Policy, delivery: Delivery = Delivery()
) -> AsyncGuard:
    """Acquires the lock of a job that has no ticket. Raises the same errors as `lock_now`."""
    terms = delivery.terms()

    async def acquire() -> AsyncGuard:
        with _nodes_answering(policy):
            if policy.when_held == "wait":
                return await lock.acquire(**terms)
            try:
                return await lock.acquire(wait=0, **terms)
            except LockContendedError as error:
                _refuse(error, policy)

    return await _outlast_dead_worker_async(acquire, lock, policy)


def inspect_returned(result: Any, guard: Guard | AsyncGuard, policy: Policy, function: Any) -> None:
    """Keeps the lock for unfinished work in the result of ``function``, which a queue has run.

    Raises:
        InvalidArgumentError: The call only created a generator or coroutine, so the job has not run.
    """
    hold_for(result, guard, inspect_result=policy.inspect_result, function=function)


def hand_on(guard: Guard, seconds: float) -> str | None:
    """A ticket for the next try of a job; ``None`` where that has to take the lock afresh.

    No error of a lock comes out of it: it would take the place of the job's own, and with that of its
    next try.
    """
    try:
        return guard.detach(min(seconds, _TICKET_SECONDS_MAX)).encode()
    except QuorlockError:
        guard.abandon()
        return None


async def hand_on_async(guard: AsyncGuard, seconds: float) -> str | None:
    """As `hand_on`."""
    try:
        return (await guard.detach(min(seconds, _TICKET_SECONDS_MAX))).encode()
    except QuorlockError:
        guard.abandon()
        return None


def _late(error: NotHeldError) -> NotHeldError:
    """The error of a job that waited for too long: it names the option that let it fail."""
    hint = 'the job waited for longer than its ticket was good; expired="relock" would lock afresh'
    late = NotHeldError(f"{error}; {hint}")
    late.__dict__.update(error.__dict__, message=f"{error.message}; {hint}")
    return late


def _relocks(error: NotHeldError, policy: Policy) -> bool:
    """True where a refused ticket's lock is to be taken afresh; else the job is refused or fails."""
    if error.ticket_state == "spent":
        raise Refused(again=False) from error
    if error.ticket_state == "adopted":
        _refuse(error, policy)
    if policy.expired == "skip":
        raise Refused(again=False) from error
    return policy.expired == "relock"


def _refuse(error: QuorlockError, policy: Policy) -> NoReturn:
    """Refuses a job whose lock others have."""
    if policy.when_held == "fail":
        # Also where another delivery of its ticket is at it: as for `locked`.
        contended = LockContendedError(str(error))
        contended.__dict__.update(error.__dict__)
        raise contended from error
    if policy.when_held == "skip":
        raise LeftOut(again=False) from error
    raise Held(again=True) from error


@contextlib.contextmanager
def _nodes_answering(policy: Policy) -> Generator[None, None, None]:
    """Puts a job back while too few nodes answer: it would fail for that, perhaps for good.

    Also where they refuse a login or a right: passwords are rotated, and whoever mends them must not
    find that the queue has failed meanwhile.
    """
    try:
        yield
    except (QuorumUnavailableError, ConfigError) as error:
        is_of_nodes = isinstance(error, QuorumUnavailableError) or bool(error.outcomes)
        if not is_of_nodes or policy.when_held == "fail" or not policy.has_queue:
            raise
        logger.warning("a job is put back until its lock can be had: %s", error)
        raise Refused(again=True) from error


def _outlast_dead_worker(attempt: Callable[[], Guard], lock: Lock, policy: Policy) -> Guard:
    """Repeats ``attempt`` for a redelivered job until the lease of its previous worker has expired.

    Otherwise ``when_held="skip"`` would drop the job because its own dead worker holds the lock. A
    live holder renews its lease in the meantime, and the job is skipped.
    """
    deadline = None
    while True:
        is_last = not policy.came_before or (deadline is not None and time.monotonic() >= deadline)
        try:
            return attempt()
        except LeftOut:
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
        is_last = not policy.came_before or (deadline is not None and time.monotonic() >= deadline)
        try:
            return await attempt()
        except LeftOut:
            if is_last:
                raise
        if deadline is None:
            deadline = _expiry(lock, await lock._client.inspect(lock.names[0]))
        await asyncio.sleep(_pause_before(deadline))


def _expiry(lock: Lock | AsyncLock, inspection: Inspection) -> float:
    """Returns the monotonic time by which a dead worker's lease on ``lock`` has expired."""
    option = lock._client._reporter.ttl
    ttl = _DEFAULT_TTL_SECONDS if option is None else seconds_of("ttl", option)
    if isinstance(lock, (Semaphore, AsyncSemaphore)):
        # An inspection does not show when permits expire. Workers acquire them with the client's TTL.
        leases = [ttl]
    elif hasattr(lock, "mode"):
        leases = [sharer.remaining for node in inspection.nodes for sharer in node.sharers]
    else:
        leases = [node.remaining or 0.0 for node in inspection.nodes]
    longest = max(ttl, _DEAD_SECONDS_MAX)
    left = max((lease for lease in leases if lease <= longest), default=0.0)
    return time.monotonic() + left + _LATE_SECONDS


def _pause_before(deadline: float) -> float:
    return min(max(deadline - time.monotonic(), 0.0), _POLL_SECONDS)


_job: ContextVar[object] = ContextVar("quorlock_job", default=None)


@contextlib.contextmanager
def under(guard: Any, job: object = None) -> Generator[None, None, None]:
    """Makes ``guard`` the current guard. If given, ``job`` becomes the current job."""
    begun, job_before = _work.begin(guard), _job.set(_job.get() if job is None else job)
    try:
        yield
    finally:
        _job.reset(job_before)
        _work.end(begun)


def is_under(job: object) -> bool:
    """True in the work of ``job``, which has its lock already."""
    return _job.get() == job
