"""The `rate` option of a job.

A job *asks* its rate before it acquires its locks, and *counts* its start after them. Duplicates and
jobs whose lock is held therefore use no start. A job that is over its rate keeps its place in the
rate's line and the lock of its ticket. It releases its key, and is requeued.
"""

import contextlib
import time
from collections.abc import Awaitable, Callable, Generator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any, NamedTuple, TypeAlias

from quorlock._arguments._keys import Template, placeholders_of
from quorlock._arguments._signature import signature_of
from quorlock.async_once import AsyncOnce
from quorlock.async_rate import AsyncRate
from quorlock.client import Client
from quorlock.errors import InvalidArgumentError, QuorlockError, invalid
from quorlock.integrations._rules._acquiring import (
    AnyGuard,
    abandon_guard,
    pause,
    reclaim,
    requeue_on_outage,
    settled,
    verdict,
)
from quorlock.integrations._rules._jobs import Delivery, JobRejected, Policy
from quorlock.integrations._rules._keys import AnyClient, Extent, Key
from quorlock.integrations._rules._pairs import abandon_key
from quorlock.integrations._rules._requeue import NO_TURN, Turn
from quorlock.once import Once
from quorlock.rate import Rate
from quorlock.ticket import Ticket

AnyRate: TypeAlias = Rate | AsyncRate
RateOfCall: TypeAlias = Callable[["Sequence[Any]", "Mapping[str, Any]"], AnyRate]

# A job that cannot be requeued asks at least this often, because a start can be free before its turn.
_POLL_SECONDS = 5.0


def check_rate(client: AnyClient, rate: object) -> None:
    """Validates a `rate` option, as far as that is possible without the job's function."""
    is_function = callable(rate)
    if rate is not None and not is_function:
        _checked(client, rate, "must be client.rate(name, limit, per=...) or a callable, but is")


def rate_of(client: AnyClient, rate: object, function: Callable[..., object]) -> RateOfCall:
    """Returns a function that maps the arguments of `function` to the rate for the option `rate`.

    Raises:
        InvalidArgumentError: `rate` is invalid for `function`.
    """
    check_rate(client, rate)
    with _as_rate_error():
        template = Template(rate.name, function) if isinstance(rate, (Rate, AsyncRate)) else None
    option: Any = rate

    def rate_for(args: Sequence[Any], kwargs: Mapping[str, Any]) -> AnyRate:
        if template is not None:
            with _as_rate_error():
                named: AnyRate = option._named(template(tuple(args), dict(kwargs)))
            return named
        result = option(*args, **kwargs)
        returned = _checked(
            client, result, "must return client.rate(name, limit, per=...), but returned"
        )
        names = placeholders_of(returned.name)
        if names and not signature_of(function).parameters.keys().isdisjoint(names):
            problem = f"returned the name {returned.name!r}, whose placeholder is not filled in"
            raise invalid("rate", f"{problem}. All jobs would share one rate. Use an f-string")
        return returned

    return rate_for


def _checked(client: AnyClient, rate: object, problem: str) -> AnyRate:
    if not isinstance(rate, (Rate, AsyncRate)):
        raise invalid("rate", f"{problem} a {type(rate).__name__}")
    if isinstance(rate, Rate) != isinstance(client, Client):
        wanted, found = type(client).__name__, type(rate._client).__name__
        raise invalid("rate", f"must be created by {wanted}.rate(), but is from {found}.rate()")
    return rate


@contextlib.contextmanager
def _as_rate_error() -> Generator[None]:
    """Makes an error for a name template refer to `rate`."""
    try:
        yield
    except InvalidArgumentError as error:
        if error.field != "key":
            raise
        raise invalid("rate", error.message) from None


def tenant_of(key: Key | None, ticket: str | None) -> str:
    """Returns the part of a job's lock name that its tenant's other jobs share, or an empty string.

    A run-once lock or a mutex ticket belongs to one job, so `charge:acme:42` counts as `charge:acme`.
    A multi-resource lock counts by its first name.
    """
    if isinstance(key, (Once, AsyncOnce)):
        return key.name.rpartition(":")[0]
    if key is not None:
        return key.names[0]
    if ticket is None:
        return ""
    try:
        decoded = Ticket.decode(ticket)
    except InvalidArgumentError:
        # The adoption reports an invalid ticket.
        return ""
    extent = Extent.of_ticket(decoded)
    first = decoded.resource.partition(", ")[0] if len(extent.names) > 1 else decoded.resource
    return first.rpartition(":")[0] if extent.family == "mutex" else first


async def count_call(rate: AnyRate, guard: AnyGuard | None) -> None:
    """Counts the start of a call that has no queue. Waits for up to the client's `wait`."""
    await settled(rate.acquire())
    if guard is not None:
        # The lock may have been lost during the wait.
        guard.check()


class RateRefused(JobRejected):
    """The rate has not allowed the job's start. Without a `turn`, the cause is an outage or a loss."""

    guard: AnyGuard | None = None
    """Holds the lock of the job's ticket. Pass it to `pass_ticket`, or abandon it."""


class Timing(NamedTuple):
    """How a queue returns a job in time for its turn. A start that comes late is lost for the rate."""

    lead: float
    """The seconds by which the job is due before its turn, because its queue can deliver it late."""
    wait: float
    """The seconds after the end of its delay until which a requeued job may wait in its worker."""

    def patience(self, delivery: Delivery) -> float:
        """Returns the seconds for which this delivery may wait in its worker."""
        return float(replace(delivery, turn_wait=self.wait).turn_options()["wait"])

    def delay(self, turn: Turn, delivery: Delivery) -> float:
        """Returns the delay for a requeue. A job with a short time limit cannot return much earlier."""
        return max(turn.delay - min(self.lead, delivery.longest_wait()), 0.0)


@dataclass
class RateLine:
    """One delivery's requests to its rate."""

    rate: AnyRate
    job_id: str
    policy: Policy
    group: str
    """Identifies the jobs that share one turn in each round of the line."""
    longest_delay: float
    """The most seconds for which the job's queue can delay the job."""
    turn: int | None
    """The job's number in the line for its key, which it keeps while it waits for the rate."""
    patience: float
    """The seconds for which the job may wait in its worker. Infinite if it cannot be requeued."""

    def __post_init__(self) -> None:
        self._deadline = time.monotonic() + self.patience

    async def ask(self, *, counts: bool) -> None:
        """Returns if the job's turn has come. With `counts`, has then counted the job's start.

        Raises:
            RateRefused: The job must be requeued.
        """
        begin = self.rate._client._native.rate_for_job
        request = self.job_id, self.group, counts, self.longest_delay
        while True:
            try:
                # `when_held` applies only to locks.
                with requeue_on_outage(replace(self.policy, when_held="retry")):
                    delay = await settled(self.rate._run(begin, *request))
            except JobRejected as outage:
                raise RateRefused(requeue=True) from outage.__cause__
            if not delay:
                return
            if time.monotonic() + delay > self._deadline:
                # With a stored turn, even `NO_TURN`, the job may wait in its worker when it returns.
                raise RateRefused(requeue=True, turn=Turn(self.turn or NO_TURN, delay))
            await pause(self.rate._client, min(delay, _POLL_SECONDS))

    async def ask_before_locks(
        self, client: AnyClient, ticket: str | None, key: Key | None, *, is_postponed: bool
    ) -> None:
        """Returns if the job should acquire its locks: its turn has come, or it is a duplicate.

        Raises:
            RateRefused: The job must be requeued.
        """
        try:
            await self.ask(counts=False)
        except RateRefused as refusal:
            if refusal.turn is None:
                raise
            try:
                if isinstance(key, (Once, AsyncOnce)) and await settled(key.is_done()):
                    return
                if ticket is not None:
                    refusal.guard = await reclaim(
                        client, Ticket.decode(ticket), is_postponed=is_postponed
                    )
            except QuorlockError as error:
                # The lock's own rules apply to any other ticket when the job's turn has come.
                if verdict(error) == "done":
                    return
            raise

    async def count_under(self, acquire: Callable[[], Awaitable[AnyGuard]]) -> AnyGuard:
        """Returns the guard from `acquire` once the job's start is counted.

        Raises:
            RateRefused: The job must be requeued. The error has the guard.
        """
        try:
            guard = await acquire()
        except Exception:
            # Otherwise a free start would be reserved for this job.
            with contextlib.suppress(QuorlockError):
                leave = self.rate._client._native.leave_rate
                await settled(self.rate._run(leave, self.job_id, self.group))
            raise
        try:
            if not self.policy.has_queue:
                await count_call(self.rate, guard)
                return guard
            await self.ask(counts=True)
            if not guard._native.is_held():
                raise RateRefused(requeue=True)
        except RateRefused as refusal:
            refusal.guard = guard
            raise
        except BaseException:
            await abandon_guard(guard)
            raise
        return guard


async def pass_ticket(
    guard: AnyGuard,
    requeue: Callable[[str], Awaitable[bool]],
    ttl: float,
    delay: float,
    expires: float | None,
) -> bool | None:
    """Calls `requeue` with a new ticket that lasts for `delay` plus `ttl`, or until the job `expires`.

    Returns the result of `requeue`, or `None` if the lock was lost. The caller must abandon `guard`
    afterwards, which releases the lock unless the broker has the new ticket.
    """
    try:
        ticket = guard._offer(ttl, delay, expires, is_retry=True)
    except QuorlockError:
        return None
    # The job can return immediately, and must not find its key held by this delivery.
    abandon_key(guard)
    if not await requeue(ticket.encode()):
        return False
    await settled(guard._send(lambda _: None))
    return True
