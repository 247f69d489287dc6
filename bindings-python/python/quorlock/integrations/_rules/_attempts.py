"""One attempt of a queued job in a worker: how it starts, and how it ends."""

import asyncio
import contextlib
import itertools
import math
import time
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import replace
from typing import Any, ClassVar, Generic, NamedTuple, TypeVar, cast

from quorlock._holding._closing import UnlockedJob
from quorlock._option_types import TTL_MAX_SECONDS
from quorlock._results._executor_maps import is_submitted_map
from quorlock._runtime._events import logger
from quorlock.async_guard import AsyncGuard
from quorlock.errors import ClientClosedError, QuorlockError
from quorlock.guard import Guard
from quorlock.integrations._rules._acquiring import (
    abandon_guard,
    acquire,
    copy_delay,
    job_lock_ttl,
    pause,
    release_unrun,
    run_blocking,
    settled,
)
from quorlock.integrations._rules._follow_ups import FollowUp
from quorlock.integrations._rules._jobs import (
    FIELD,
    FIRST_TTL,
    POSTPONED,
    REDELIVERED,
    REQUEUES,
    TRIED,
    TURN,
    Delivery,
    Fields,
    JobDone,
    JobRejected,
    LockHeld,
    Policy,
    inspect_returned,
    job_scope,
)
from quorlock.integrations._rules._keys import AnyClient, Key
from quorlock.integrations._rules._merging import Request
from quorlock.integrations._rules._pairs import abandon_key_lock, once_record_time
from quorlock.integrations._rules._rates import (
    AnyRate,
    RateLine,
    RateRefused,
    Timing,
    count_call,
    pass_ticket,
    tenant_of,
)
from quorlock.integrations._rules._requeue import (
    FIRST_SECONDS,
    Turn,
    first_step,
    requeue_count,
    requeue_delay,
    takes_turns,
    worker_pause,
)
from quorlock.ticket import Ticket

G = TypeVar("G", Guard, AsyncGuard)
T = TypeVar("T")

# Allows for the time that a write takes, and for a difference between two clocks.
_MARGIN_SECONDS = 1.0

# The engine's longest pause of 10 minutes, plus time for the queue to return the job to a worker.
_PAUSE_MAX_SECONDS = 900.0

# How long a merged run that has lost its key waits for the broker. The wait delays a worker's shutdown.
_REPEAT_WAIT_SECONDS, _REPEAT_RETRY_SECONDS = 60.0, 2.0


class OwnMessage(NamedTuple):
    """A message that a running job sends with its own ID."""

    has_ticket: bool
    """Whether the message carries the job's ticket."""
    due: float
    """The `time.monotonic()` at which the message's delay ends."""
    record_time: float
    """The seconds for which the job's completion record would make a worker skip the message."""
    send_without_ticket: Callable[[], object] | None = None
    """Sends the message again. Set if the message can run without the ticket that was added."""

    def would_be_skipped(self, record_delay: float = 0.0) -> bool:
        """Returns whether a record that is stored in `record_delay` seconds would skip the message."""
        expiry = time.monotonic() + record_delay + self.record_time
        return self.record_time > 0 and self.due < expiry + _MARGIN_SECONDS


class Attempt(ABC, Generic[G]):
    """One delivery of a job that has a ticket, a key or a rate.

    `start` decides whether the job runs, and `end` decides what happens to its locks afterwards. An
    adapter only describes its queue, and stores or sends the fields that it is given. A blocking
    adapter runs the coroutines with `run_blocking`.
    """

    broker_errors: ClassVar[tuple[type[Exception], ...]] = (Exception,)
    """The errors of a failed write to the broker."""
    decisions: ClassVar[tuple[type[BaseException], ...]] = ()
    """The exceptions with which a job decides what happens to its message."""
    first_requeue_delay: ClassVar[float] = FIRST_SECONDS
    """The longest delay in seconds of a job's first requeue without a turn."""
    rate_timing = Timing(lead=0.1, wait=0.5)
    """The default suits a queue that times its delays precisely."""
    expires_while_requeued: ClassVar[bool] = True
    """Whether the queue discards a requeued job after `time_to_expiry`."""
    can_fail_after_return = True
    """Whether the queue fails a job that has returned if `end` raises."""

    guard: G
    unlocked: UnlockedJob | None = None
    """Replaces `guard` once a job with only a rate has started."""
    rate: Callable[[], AnyRate] | None = None
    """Computes the job's rate, if it has one."""
    merging: Request | None = None
    """Set if the message can be merged with equal messages."""
    follow_up: FollowUp | None = None
    """Set if a blocking queue sends further jobs after a success, but not after a skipped delivery."""
    is_sending = False
    """Whether the adapter must call `follow_up.record_sent` once its queue has sent those jobs."""
    has_result = True
    """`False` if the job counts as done although its function has not returned."""
    longest_interval: float = 0.0
    """The next attempt's ticket lasts as if its delay were at least this many seconds."""
    is_over = False
    """Whether the job has returned, or its queue has seen its error. It can no longer be requeued."""

    def __init__(
        self,
        client: AnyClient,
        policy: Policy,
        delivery: Delivery,
        job_id: str | None,
        fields: Mapping[str, Any],
    ) -> None:
        self.client, self.delivery, self.job_id = client, delivery, job_id
        self.policy = policy.after_attempts(fields.get(TRIED) or 0)
        self.ticket: str | None = fields.get(FIELD)
        self.first_ttl: object = fields.get(FIRST_TTL)
        is_key_retry = self.first_ttl == 0 and self.policy.has_started
        if is_key_retry and policy.has_queue and policy.when_held in ("skip", "fail"):
            # A retry's key can expire in a backlog. Another holder must then not end the job.
            self.policy = replace(self.policy, when_held="retry")
        self.requeues = requeue_count(fields.get(REQUEUES))
        self.is_postponed = bool(fields.get(POSTPONED))
        self.own_messages: list[OwnMessage] = []

    @abstractmethod
    def requeue(self, fields: Fields, delay: float) -> Awaitable[None] | None:
        """Returns the job to its queue with `fields`, for `delay` seconds, without counting a retry."""

    def task_name(self) -> str:
        """Returns the name by which the job takes turns at its rate if its locks name no tenant."""
        return ""

    def priority(self) -> str:
        """Returns the job's priority as a label. Jobs with different labels take turns at a rate."""
        return ""

    def requeue_for_rate(self, fields: Fields, delay: float) -> Awaitable[None] | None:
        """Works like `requeue` for a job that should rather return early than late."""
        return self.requeue(fields, delay)

    def can_requeue(self) -> bool:
        """Returns `False` if the job must wait for its lock in the worker instead."""
        return True

    def time_to_expiry(self) -> Awaitable[float] | float:
        """Returns the seconds after which the queue discards this job if it is requeued now."""
        return math.inf

    def longest_delay(self) -> float:
        """Returns the most seconds for which the broker can safely delay a job."""
        return math.inf

    def count_requeue(self) -> Awaitable[int] | int:
        """Counts a requeue, and returns how many times in a row the job has been requeued."""
        self.requeues += 1
        return self.requeues

    def retries_failures(self) -> bool:
        """Returns whether the queue may retry the job if this attempt raises an ordinary error."""
        return False

    def next_delay(self, error: BaseException | None) -> float | None:
        """Returns the seconds until the queue runs the job again after this outcome, or `None`.

        A queue that sends a new message for a retry calls `pass_lock` or `offer` at that time instead.
        """
        return None

    def store(self, fields: Fields) -> Awaitable[object] | object:
        """Stores the `fields` for the attempt that `next_delay` has announced."""
        return None

    def remember_ticket(self, fields: Fields) -> object:
        """Lets `give_back` find the ticket that keeps the lock for `own_messages`, or for a rate."""
        return None

    def own_message(self, ticket: object, key: Callable[[], Key] | None, delay: float) -> OwnMessage:
        """Describes a message with this job's ID. Add the result to `own_messages` once it is sent."""
        has_ticket = self.ticket is not None and ticket == self.ticket
        seconds = self.guard._native.record_time(True) if has_ticket else 0.0
        if key is not None:
            # The next worker reports a key that fails.
            with contextlib.suppress(Exception):
                seconds = max(seconds, once_record_time(self.guard, key()))
        return OwnMessage(has_ticket, time.monotonic() + delay, seconds)

    def has_once_ticket(self) -> bool:
        """Returns whether the job was published with a run-once lock."""
        return self.ticket is not None and Ticket.decode(self.ticket).is_once

    async def start(self, key: Callable[[], Key] | None) -> G:
        """Returns the guard under which the job runs. `key` computes the job's key, if it has one.

        Raises:
            JobRejected: The job was requeued if `requeue` is true. Otherwise, drop the job.
        """
        try:
            guard = await self._acquire_or_requeue(None if key is None else key())
        except JobRejected:
            raise
        except Exception:
            if self.ticket is not None and (key or self.rate) and not self.retries_failures():
                # The job failed on its key or rate, and no other attempt will adopt the ticket.
                await release_unrun(self.client, self.ticket)
            raise
        assert guard is not None
        guard._mark_queued_job()
        self.guard = cast("G", guard)
        can_skip_copy = self.ticket is not None or guard.is_once or self.policy.when_held == "skip"
        if self.follow_up is not None and can_skip_copy:
            self.follow_up.begin()
        return self.guard

    async def start_unlocked(self) -> UnlockedJob:
        """Replaces `start` for a job that has only a rate. The caller must end the returned job.

        Raises:
            JobRejected: The job was requeued.
        """
        await self._acquire_or_requeue(None)
        assert self.unlocked is not None
        return self.unlocked

    def run_unlocked(self, work: Callable[[], T]) -> T:
        """Works like `run` for a job that has only a rate."""
        with run_blocking(self.start_unlocked()).running(), job_scope(None, self.job_id):
            try:
                return work()
            except ClientClosedError as error:
                if run_blocking(self.requeue_if_closed(error)):
                    raise JobRejected(requeue=True) from None
                raise

    async def run_unlocked_async(self, work: Callable[[], Awaitable[T]]) -> T:
        """The asyncio version of `run_unlocked`."""
        with (await self.start_unlocked()).running(), job_scope(None, self.job_id):
            try:
                return await work()
            except ClientClosedError as error:
                if await self.requeue_if_closed(error):
                    raise JobRejected(requeue=True) from None
                raise

    def run(
        self: Attempt[Guard], work: Callable[[], T], key: Callable[[], Key] | None, function: object
    ) -> T:
        """Starts the attempt, runs `work` and ends the attempt. `function` is the job's function."""
        # This is not a coroutine, because that would turn the job's `StopIteration` into another error.
        guard = run_blocking(self.start(key)).__enter__()
        try:
            with job_scope(guard, self.job_id):
                result = work()
        except BaseException as error:
            run_blocking(self.end(error))
            raise
        run_blocking(self.end(None, result, function))
        return cast("T", list(cast("Any", result))) if self._is_map(result) else result

    async def run_async(
        self: Attempt[AsyncGuard],
        work: Callable[[], Awaitable[T]],
        key: Callable[[], Key] | None,
        function: object,
    ) -> T:
        """The asyncio version of `run`."""
        guard = await (await self.start(key)).__aenter__()
        try:
            with job_scope(guard, self.job_id):
                result = await work()
        except BaseException as error:
            await self.end(error)
            raise
        await self.end(None, result, function)
        if self._is_map(result):
            return cast("T", await asyncio.to_thread(lambda: list(cast("Any", result))))
        return result

    def _is_map(self, result: object) -> bool:
        """Returns whether `result` is from `Executor.map`, which the queue could not serialize."""
        return self.policy.inspect_result and is_submitted_map(result)

    async def end(
        self, error: BaseException | None, result: object = None, function: object = None
    ) -> None:
        """Ends a job whose `function` has raised `error`, or has returned `result`.

        | Outcome | Lock |
        |---|---|
        | An error after `close` has interrupted the job | Released. The job is requeued |
        | The job has a ticket, and its queue runs it again | Passes to the next attempt |
        | Its record would skip a message with its ID | Stays queued (run-once ticket), or is released |
        | Any other error | Released, so that the work can run again |
        | A result | Released when its work has finished, and the job is recorded as done |

        Raises:
            JobRejected: The job was requeued.
            LeaseLostError: The job has returned, and may have known that it had lost its lock.
            InvalidArgumentError: The result shows that the job's body has not run.
        """
        guard, raised = self.guard, error
        if error is None:
            self.is_over = True
            try:
                inspect_returned(result, guard, self.policy, function)
            except BaseException as unfinished:
                error = unfinished
        # Unfinished work in the result stores the record at an unknown time.
        is_pending = guard._retention is not None and guard._retention.is_pending()
        record_delay = math.inf if is_pending else 0.0
        postponed = [sent for sent in self.own_messages if sent.would_be_skipped(record_delay)]
        try:
            if error is not None and await self.requeue_if_closed(error):
                raise JobRejected(requeue=True)
            if self.ticket is not None and (delay := self.next_delay(error)) is not None:
                await self._store_next_attempt(delay)
            elif error is None and not postponed:
                await self._prepare_completion(result)
            elif not is_pending and (error is None or isinstance(error, self.decisions)):
                await self._keep_queued(postponed)
        finally:
            cause = JobRejected(requeue=True) if error is None and postponed else error
            outcome = (None, None, None) if cause is None else (type(cause), cause, cause.__traceback__)
            if isinstance(guard, AsyncGuard):
                await guard.__aexit__(*outcome)
            else:
                guard.__exit__(*outcome)
        if error is None:
            # Only the release may have found the loss.
            await self._repeat_if_lost()
        elif error is not raised:
            raise error

    async def pass_lock(self, delay: float, send: Callable[[Fields], Any]) -> Any:
        """Returns the result of `send` for the fields of an attempt that is due in `delay` seconds.

        The lock passes to that attempt once `send` has returned, and is released if `send` raises.
        """
        fields = self.offer(delay)
        if fields[FIELD] == self.ticket:
            return await settled(send(fields))
        return await settled(self.guard._send(lambda _: send(fields)))

    def offer(self, delay: float) -> Fields:
        """Returns the fields of the next attempt. Then call `confirm_offer`, or abandon the guard.

        If the lock does not pass on, it is released, and the fields contain the previous ticket. Never
        raises `QuorlockError`, which would prevent the retry.
        """
        if self.ticket is not None or self.policy.keeps_key:
            # The queues accept numbers that the engine rejects, such as NumPy's integers.
            delay = max(float(delay), 0.0)
            longest = max(delay, float(self.longest_interval))
            ttl = self.policy.retry_ttl.after(self._time_in_queue(self.guard), longest)
            with contextlib.suppress(QuorlockError):
                # `ttl` already includes the delay, so it is also the limit.
                ticket = self.guard._offer(ttl, min(delay, ttl), ttl, is_retry=True)
                # The retry can start immediately, and must not find its key held by this attempt.
                abandon_key_lock(self.guard)
                return {FIELD: ticket.encode(), FIRST_TTL: self._publishers_ttl()}
        self.guard.abandon()
        return {FIELD: self.ticket}

    def confirm_offer(self: Attempt[Guard]) -> None:
        """Records that the broker has the next attempt, with the fields from `offer`."""
        if self.guard._is_detached:
            self.guard._confirm_sent()
        self.guard.abandon()

    async def requeue_if_closed(self, error: BaseException) -> bool:
        """Requeues a job that raised because `close` has interrupted it. Returns whether it did."""
        is_failure = isinstance(error, Exception) and not isinstance(error, self.decisions)
        # A closing client rejects a nested delivery before this job's guard reports a loss.
        is_rejected = isinstance(error, ClientClosedError) and self.client._native.is_closing()
        is_interrupted = self.unlocked is None and self.guard.loss == "closed"
        if not is_failure or not (is_rejected or is_interrupted) or self.is_over:
            return False
        if not self.policy.has_queue or not self.can_requeue():
            return False
        self.policy = self.policy.with_relock()
        if self.unlocked is None:
            # The next worker can start immediately, and must not find the lock held by this attempt.
            await abandon_guard(self.guard)
        return await self._requeue(None, is_closed=True)

    async def _keep_queued(self, postponed: list[OwnMessage]) -> None:
        """Passes a run-once lock to a retry's ticket, which the job's own message takes over."""
        delays = [sent.due - time.monotonic() for sent in postponed if sent.has_ticket]
        if not delays or not self.guard.is_held or not self.has_once_ticket():
            return
        # A worker may already have dropped that message, or may be waiting until the lock is free.
        if self.policy.when_held != "retry" and min(delays) < _MARGIN_SECONDS:
            return
        # The retry is due immediately, because the queue's clock decides when the message runs.
        self.longest_interval = min(delays)
        await self.pass_lock(0, self.remember_ticket)

    def record_success(self, result: object) -> None:
        """Stores what a redelivery needs to know, just before the job is recorded as done."""
        if self.follow_up is not None:
            self.follow_up.record_ran(returned_none=self.has_result and result is None)
            self.is_sending = True

    async def _prepare_completion(self, result: object) -> None:
        guard, work = self.guard, self.guard._retention
        guard._mark_returned()
        if (self.ticket is not None or guard.is_once) and guard._native.loss() != "closed":
            self.record_success(result)
        is_finished = work is None or work.has_succeeded()
        if self.merging is not None and is_finished and self.has_result:
            self.merging.record_success(guard)
        await self._repeat_if_lost()
        if guard._native.loss() is not None and is_finished and not self.can_fail_after_return:
            # The queue counts the job as a success, so a redelivery must not run it again.
            await settled(cast("object", guard._finish()))

    async def _repeat_if_lost(self) -> None:
        if self.merging is None or not self.merging.prepare_repeat(self.guard):
            return
        # The outage that has cost the key can also affect the broker.
        deadline = time.monotonic() + _REPEAT_WAIT_SECONDS
        while not await self._requeue(None, is_closed=False):
            if time.monotonic() >= deadline or self.client._native.is_closing():
                text = "job %s has lost its lock and could not be repeated. Its result may be outdated"
                logger.warning(text, self.job_id)
                return
            await pause(self.client, _REPEAT_RETRY_SECONDS)

    def _publishers_ttl(self) -> float:
        """Returns the publisher's `ticket_ttl` without any delay, or 0 for a job with only a key."""
        if isinstance(self.first_ttl, (int, float)) and 0 <= self.first_ttl <= TTL_MAX_SECONDS:
            return self.first_ttl
        return 0.0 if self.ticket is None else Ticket.decode(self.ticket).ttl

    def _time_in_queue(self, guard: Guard | AsyncGuard) -> float:
        """Returns the seconds for which the job's next ticket lasts after the job is due."""
        first = self._publishers_ttl()
        # Many jobs can share a key, so the retry of a dead worker must not block it for long.
        return max(first, self.policy.busy_delay) if first else job_lock_ttl(guard._client)

    async def _store_next_attempt(self, delay: float) -> None:
        try:
            await self.pass_lock(delay, lambda fields: self.store({**fields, TRIED: True}))
        except self.broker_errors as failure:
            # This error must not replace the job's own outcome. Both tickets belong to the same job.
            text = "job %s could not store the ticket for its next attempt: %s"
            logger.warning(text, self.job_id, failure)

    async def _acquire_at_rate(self, key: Key | None, rate: AnyRate) -> Guard | AsyncGuard | None:
        """Acquires the job's locks, if it has any, and counts its start."""
        has_queue, can_requeue = self.policy.has_queue, self.can_requeue()
        patience = self.rate_timing.patience(self.delivery) if can_requeue else math.inf
        group = f"{self.priority()}:{tenant_of(key, self.ticket) or self.task_name()}"
        # Equal messages need only one start, so they share a place in the line.
        caller = str(self.job_id) if self.merging is None else self.merging.work
        turn = self.delivery.turn
        line = RateLine(rate, caller, self.policy, group, self.longest_delay(), turn, patience)
        if self.ticket is None and key is None:
            await (line.ask(counts=True) if has_queue else count_call(rate, None))
            job = UnlockedJob(self.client)
            try:
                # The check comes last, so either it fails or `close` finds the job.
                self._check_not_closing()
            except JobRejected:
                job.end()
                raise
            self.unlocked = job
            return None
        # A job that waits in its worker adopts its ticket first, so that the ticket cannot expire.
        if has_queue and (can_requeue or self.ticket is None):
            await line.ask_before_locks(self.client, self.ticket, key, is_postponed=self.is_postponed)
        return await line.count_under(lambda: self._acquire(key))

    def _check_not_closing(self) -> None:
        """Requests a requeue without a call to the client, whose rejection would fail running jobs."""
        if self.policy.has_queue and self.client._native.is_closing():
            raise JobRejected(requeue=True) from ClientClosedError("the client is closed")

    async def _acquire(self, key: Key | None) -> Guard | AsyncGuard:
        if self.merging is not None:
            return await self.merging.acquire(self.policy, self.delivery)
        try:
            return await acquire(self.client, self.ticket, key, self.policy, self.delivery)
        except JobDone as done:
            if self.follow_up is not None and self.follow_up.is_running(in_outage=True):
                # Only the other delivery has the job's result, and its worker may still crash.
                raise JobRejected(requeue=True) from done
            raise

    async def _acquire_or_requeue(self, key: Key | None) -> Guard | AsyncGuard | None:
        waits, rate = itertools.count(), None if self.rate is None else self.rate()
        while True:
            try:
                self._check_not_closing()
                if self.merging is not None:
                    self.merging.check(key)
                return await (self._acquire(key) if rate is None else self._acquire_at_rate(key, rate))
            except RateRefused as refusal:
                if await self._requeue_for_rate(refusal):
                    raise
                turn = refusal.turn
            except JobRejected as rejection:
                if not rejection.requeue:
                    raise
                may_be_paused = isinstance(rejection, LockHeld) and rejection.turn is None
                if may_be_paused and await self._must_ignore_pause():
                    self.policy = replace(self.policy, obeys_pause=False)
                    continue
                turn, cause = rejection.turn, rejection.__cause__
                if self.can_requeue():
                    least = await self._delay_for_retry(key, rejection)
                    if await self._requeue(turn, least, is_closed=isinstance(cause, ClientClosedError)):
                        raise
                elif isinstance(cause, ClientClosedError):
                    raise cause from None
            # The job stays in this worker, so the time since `ready_at` is not a delay of its queue.
            number = None if turn is None else turn.number
            self.delivery = replace(self.delivery, turn=number, ready_at=None)
            delay = requeue_delay(self.policy.busy_delay, next(waits), turn)
            await pause(self.client, worker_pause(self.policy.busy_delay, delay))

    async def _requeue_for_rate(self, refusal: RateRefused) -> bool:
        """Requeues a job that its rate has refused, and passes the lock of its ticket to that job."""
        turn, guard, cause = refusal.turn, refusal.guard, refusal.__cause__
        is_closed = isinstance(cause, ClientClosedError)
        if turn is not None:
            delay = self.rate_timing.delay(turn, self.delivery)
            turn = turn._replace(delay=min(delay, self.longest_delay()))

        async def send(ticket: str) -> bool:
            fields = {FIELD: ticket, FIRST_TTL: self._publishers_ttl()}
            self.remember_ticket(fields)
            return await self._requeue(turn, for_rate=fields, is_closed=is_closed)

        if guard is not None:
            is_sent = None
            try:
                if self.ticket is not None and self.can_requeue():
                    # During an outage, the nodes may not extend the lock. The job must then relock.
                    self.policy = self.policy.with_relock() if turn is None else self.policy
                    ttl, delay = self._time_in_queue(guard), 0.0 if turn is None else turn.delay
                    is_sent = await pass_ticket(guard, send, ttl, delay, await self._ticket_expiry())
            finally:
                await abandon_guard(guard)
            if self.ticket is not None and not is_sent:
                self.policy = self.policy.with_relock()
            if is_sent is not None:
                return is_sent
        if self.can_requeue():
            return await self._requeue(turn, for_rate={}, is_closed=is_closed)
        if isinstance(cause, ClientClosedError):
            raise cause from None
        return False

    async def _ticket_expiry(self) -> float | None:
        """Returns the seconds after which the queue discards the requeued job, or `None`."""
        with contextlib.suppress(*self.broker_errors):
            seconds: float = await settled(self.time_to_expiry())
            if self.expires_while_requeued and seconds < TTL_MAX_SECONDS:
                return max(seconds, 0.0)
        return None

    async def _must_ignore_pause(self) -> bool:
        with contextlib.suppress(*self.broker_errors):
            if self.policy.obeys_pause and self.has_once_ticket():
                time_left: float = await settled(self.time_to_expiry())
                return (
                    time_left <= _PAUSE_MAX_SECONDS + self.policy.busy_delay or not self.can_requeue()
                )
        return False

    async def _delay_for_retry(self, key: Key | None, rejection: JobRejected) -> float:
        """Returns the minimum delay of a requeue. It is 0 if the user has set `busy_delay`."""
        if not isinstance(rejection, LockHeld) or not takes_turns(self.policy.busy_delay):
            return 0.0
        delay = await copy_delay(self.client, self.ticket, key, self.policy, rejection)
        return first_step(delay, self.longest_delay()) if delay else 0.0

    async def _requeue(
        self, turn: Turn | None, least: float = 0.0, *, for_rate: Fields | None = None, is_closed: bool
    ) -> bool:
        """Requeues the job for `least` seconds or more. Returns `False` unless the broker confirms.

        If the job waits for its rate, `for_rate` has the fields that change.
        """
        fields = {
            FIELD: self.ticket,
            TURN: None if turn is None else turn.number,
            TRIED: self.policy.has_started or None,
            REDELIVERED: None if self.rate is None else self.policy.is_redelivery,
            **({} if self.merging is None else self.merging.fields()),
            **(for_rate or {}),
        }
        fields = {name: value for name, value in fields.items() if value is not None}
        try:
            count: int = await settled(self.count_requeue())
            delay = requeue_delay(self.policy.busy_delay, count - 1, turn, self.first_requeue_delay)
            send = self.requeue if for_rate is None or turn is None else self.requeue_for_rate
            await settled(send({**fields, REQUEUES: count}, max(delay, least)))
        except self.broker_errors as error:
            text = "job %s could not be requeued and waits for its %s in the worker: %s"
            logger.warning(text, self.job_id, "lock" if for_rate is None else "rate", error)
            return False
        if is_closed:
            logger.warning("requeued a job for another worker, because this worker's client is closed")
        return True
