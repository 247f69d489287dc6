"""Runs one attempt of an arq job, and stores what its next attempt needs."""

import asyncio
import contextlib
import math
from collections.abc import Awaitable, Callable
from dataclasses import replace
from typing import Any

from arq.constants import in_progress_key_prefix, job_key_prefix, retry_key_prefix
from arq.jobs import Job
from arq.worker import Retry, RetryJob
from redis.exceptions import RedisError

from quorlock.async_client import AsyncClient
from quorlock.async_guard import AsyncGuard
from quorlock.errors import InvalidArgumentError
from quorlock.integrations._rules._attempts import Attempt
from quorlock.integrations._rules._jobs import (
    FIELD,
    REQUEUES,
    TRIED,
    TURN,
    Delivery,
    Fields,
    Policy,
)
from quorlock.integrations._rules._rates import AnyRate, Timing
from quorlock.integrations._rules._requeue import stored_turn
from quorlock.integrations.arq._rates import Waiting
from quorlock.integrations.arq._tickets import KEPT_SECONDS, first_ttl_key, store_ticket, text_of
from quorlock.integrations.arq._worker import Run
from quorlock.ticket import Ticket, is_oversized

# A job's requeue count expires this long after its last requeue.
_REQUEUES_SECONDS = 60

# A job's turn expires this long after the job is due.
_TURN_SECONDS = 3600


class JobAttempt(Attempt[AsyncGuard]):
    """One attempt of an arq job. Its arguments store the first ticket, and a Redis key later ones."""

    broker_errors = (RedisError,)
    decisions = (Retry, RetryJob)
    # By default, a worker polls its queue twice per second.
    rate_timing = Timing(lead=0.5, wait=1.0)
    ctx: dict[str, Any]
    function: Callable[..., object]
    first: str
    defer = 0.0
    waiting: Waiting | None = None
    """Set if the job has a rate."""

    @staticmethod
    async def of(
        ctx: Any,
        first: str | None,
        client: AsyncClient,
        policy: Policy,
        rate: Callable[[], AnyRate] | None,
    ) -> JobAttempt:
        delivery = await _delivery(ctx)
        if (policy.has_key and policy.takes_turns) or rate is not None:
            delivery = replace(delivery, soft_limit=Run(ctx).timeout, turn=await _pop_turn(ctx))
        stored = None if first is None else await stored_ticket(ctx, first)
        # arq does not distinguish a redelivery from a retry.
        is_again = ctx.get("job_try", 1) > 1
        fields: Fields = {FIELD: stored or first, TRIED: is_again or stored is not None}
        waiting = None if rate is None else await _cancellable(Waiting.read(ctx))
        if waiting is not None and waiting.job_try == ctx.get("job_try", 1):
            fields[TRIED] = is_again or waiting.has_started
        attempt = JobAttempt(client, policy.with_redelivery(is_again), delivery, ctx["job_id"], fields)
        attempt.ctx, attempt.first = ctx, first or ""
        attempt.rate, attempt.waiting = rate, waiting
        if rate is not None and first is not None:
            # The adoption reports an invalid ticket.
            with contextlib.suppress(InvalidArgumentError):
                await _cancellable(attempt._read_first_ttl())
        return attempt

    def task_name(self) -> str:
        # This is arq's default name. A job's context does not have the registered name.
        return str(getattr(self.function, "__qualname__", ""))

    def priority(self) -> str:
        # arq has no priorities, so urgent jobs have a separate queue.
        return Run(self.ctx).queue or ""

    def can_requeue(self) -> bool:
        return Run(self.ctx).retries

    async def time_to_expiry(self) -> float:
        if self.waiting is not None and self.waiting.has_default_expiry:
            return math.inf
        # A test's mock of the pool may not have `pttl`.
        pttl = getattr(self.ctx["redis"], "pttl", None)
        left_ms: int = await _cancellable(pttl(job_key_prefix + self.ctx["job_id"])) if pttl else -1
        # Redis returns -1 for a key without a TTL, and -2 for a key that has already expired.
        return math.inf if left_ms == -1 else left_ms / 1000

    async def count_requeue(self) -> int:
        # arq cannot store the count in the job.
        name = f"arq:{REQUEUES}:{self.job_id}"
        async with self.ctx["redis"].pipeline(transaction=True) as pipe:
            pipe.incr(name)
            pipe.expire(name, _REQUEUES_SECONDS)
            count, _ = await pipe.execute()
        return int(count)

    async def requeue(self, fields: Fields, delay: float) -> None:
        ctx, redis, self.defer = self.ctx, self.ctx["redis"], delay
        if TURN in fields:
            await redis.set(_turn_key(ctx), fields[TURN], ex=int(delay) + _TURN_SECONDS)
        if self.waiting is not None:
            await self.waiting.store(ctx, delay, has_started=TRIED in fields)
        if fields.get(FIELD) != self.ticket:
            await self.store(fields)
        elif FIELD in fields and TRIED in fields:
            await redis.set(_retry_ticket_key(ctx, self.first), self.ticket, ex=KEPT_SECONDS, nx=True)
        # A requeue must not consume the try that arq has counted.
        await redis.decr(retry_key_prefix + ctx["job_id"])

    def next_delay(self, error: BaseException | None) -> float | None:
        is_request = isinstance(error, (Retry, RetryJob, asyncio.CancelledError))
        if error is None or not is_request or not Run(self.ctx).will_retry(error):
            return None
        return (getattr(error, "defer_score", None) or 0) / 1000

    async def pass_lock(self, delay: float, send: Callable[[Fields], Any]) -> None:
        async def read_and_pass() -> None:
            await self._read_first_ttl()
            await super(JobAttempt, self).pass_lock(delay, send)

        # A cancellation that arrives meanwhile is raised after the lock has passed.
        task = asyncio.ensure_future(read_and_pass())
        try:
            await asyncio.shield(task)
        except asyncio.CancelledError:
            await task
            raise

    async def _read_first_ttl(self) -> None:
        stored = await self.ctx["redis"].get(first_ttl_key(self.ctx["job_id"], self.first))
        is_stored = isinstance(stored, (bytes, str))
        self.first_ttl = float(stored) if is_stored else Ticket.decode(self.first).ttl

    async def store(self, fields: Fields) -> None:
        ctx, ticket = self.ctx, fields[FIELD]
        if ticket != self.ticket:
            await ctx["redis"].set(_retry_ticket_key(ctx, self.first), ticket, ex=KEPT_SECONDS)
            await store_ticket(ctx["redis"], ctx["job_id"], ticket, Run(ctx).queue)


def _turn_key(ctx: dict[str, Any]) -> str:
    return f"arq:{TURN}:{ctx['job_id']}"


async def _pop_turn(ctx: dict[str, Any]) -> int | None:
    """Returns the job's turn and removes it, so that a retry does not inherit it."""
    # A test's mock of the pool may not have `get`.
    get = getattr(ctx["redis"], "get", None)
    stored = await _cancellable(get(_turn_key(ctx))) if get else None
    if not isinstance(stored, (bytes, str)):
        return None
    await _cancellable(ctx["redis"].delete(_turn_key(ctx)))
    return stored_turn(int(stored)) if stored.isascii() and stored.isdigit() else None


def _retry_ticket_key(ctx: dict[str, Any], first: str) -> str:
    """Returns the Redis key of a job's newest ticket. arq cannot change a job's arguments for a retry.

    The key includes the first ticket, because a later job may reuse the job ID.
    """
    return f"arq:{FIELD}:{ctx['job_id']}:{first}"


async def stored_ticket(ctx: dict[str, Any], first: str) -> str | None:
    """Returns the ticket that an earlier attempt stored, if there is one."""
    if is_oversized(first):
        return None
    stored = await _cancellable(ctx["redis"].get(_retry_ticket_key(ctx, first)))
    return text_of(stored) if stored else None


async def _cancellable(command: Awaitable[Any]) -> Any:
    """Awaits a redis-py command in a separate task.

    If the command swallowed a cancellation, the job would run past its timeout.
    """
    return await asyncio.shield(command)


async def result_of(ctx: dict[str, Any]) -> Any:
    """Returns the result of the delivery that completed the job, so that a skipped one keeps it."""
    redis = ctx["redis"]
    info = await Job(ctx["job_id"], redis, _deserializer=redis.job_deserializer).result_info()
    return info.result if info is not None and info.success else None


async def _delivery(ctx: dict[str, Any]) -> Delivery:
    """Derives the redelivery time from arq's in-progress key, which lasts for the longest timeout."""
    # A test's mock of the pool may not have `pttl`.
    pttl = getattr(ctx["redis"], "pttl", None)
    left_ms: int = await _cancellable(pttl(in_progress_key_prefix + ctx["job_id"])) if pttl else 0
    seconds = max(left_ms, 0) / 1000
    score = ctx.get("score")
    return Delivery(seconds, seconds, ready_at=score / 1000 if isinstance(score, int) else None)
