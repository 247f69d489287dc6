"""Reads a Dramatiq message's options and timing, and returns the message to its queue."""

# pyright: basic
# Dramatiq's type information is incomplete.

import functools
import math
import time
from collections.abc import Callable
from typing import Any, NoReturn

from dramatiq import Actor, Broker
from dramatiq.broker import MessageProxy
from dramatiq.middleware import AgeLimit, Middleware, Retries, SkipMessage, TimeLimit

from quorlock._holding import _scopes
from quorlock._holding._closing import UnlockedJob
from quorlock.client import Client
from quorlock.errors import AlreadyDoneError
from quorlock.guard import Guard
from quorlock.integrations._rules._acquiring import run_blocking
from quorlock.integrations._rules._already_done import SkipIfDone
from quorlock.integrations._rules._attempts import Attempt
from quorlock.integrations._rules._jobs import (
    FIELD,
    REDELIVERED,
    REQUEUES,
    STAMP,
    TURN,
    WAITED,
    Delivery,
    Fields,
    JobMerged,
    JobRejected,
    Policy,
)
from quorlock.integrations._rules._keys import KeyOfCall
from quorlock.integrations._rules._merging import Request
from quorlock.integrations._rules._rates import Timing
from quorlock.integrations._rules._requeue import UNACKNOWLEDGED_MAX_SECONDS, stored_turn
from quorlock.integrations.dramatiq._follow_ups import (
    follow_skipped,
    follow_up_of,
    report_missing_result,
    stored_results,
)
from quorlock.integrations.dramatiq._merging import MOVED, message_hash

# The message option that marks a message as skipped by this middleware, and not by another one.
SKIPPED = f"{FIELD}_left_out"

# The Unix time at which the delay of a message with a turn ended.
READY_AT = f"{FIELD}_ready_at"

# RabbitMQ redelivers a message that a worker has not acknowledged within this time.
_ACK_TIMEOUT_SECONDS = 1800.0
# With Redis, each poll requeues dead workers' messages with a probability of `maintenance_chance` in a
# million. After seven times the expected number of polls, that has almost certainly happened.
_POLL_FACTOR, _CHANCE_SCALE = 7, 1_000_000


class MessageAttempt(Attempt[Guard]):
    """One attempt of a message. The message's options store its ticket."""

    decisions = (SkipMessage,)
    # An idle worker polls its delayed messages, and then its queue, about once per second.
    rate_timing = Timing(lead=1.0, wait=1.5)
    can_fail_after_return = False
    has_entered = False
    had_failed: bool | None = None
    failure: Exception | None = None
    """The error with which a skipped message fails."""

    def __init__(self, broker: Broker, message: MessageProxy, client: Client, policy: Policy) -> None:
        self.broker, self.message, options = broker, message, message.options
        # Only RabbitMQ flags a redelivery, and a requeue drops the flag. Redis redelivers after its
        # heartbeat timeout, when the dead worker's lease has normally expired.
        may_hide_flag = options.pop(REDELIVERED, None) is not False and REQUEUES in options
        policy = policy.with_redelivery(getattr(message, "redelivered", False) or may_hide_flag)
        # Remove the turn, so that a retry does not inherit it.
        turn, stored = stored_turn(options.pop(TURN, None)), options.pop(READY_AT, None)
        ready_at = stored if isinstance(stored, float) else None
        limit = _limit_of(broker, message)
        delivery = Delivery(_redelivery(broker), limit, turn=turn, ready_at=ready_at)
        super().__init__(client, policy, delivery, message.message_id, options)
        self.follow_up = follow_up_of(client, broker, message, delivery.redelivery)
        can_merge = policy.debounce is not None and self.ticket is None and self.follow_up is None
        if can_merge and (work := message_hash(message)):
            has_waited = bool(options.pop(WAITED, None))
            self.merging = Request(
                self.policy, work, options.get(STAMP), has_waited, self.requeues, self.time_to_expiry
            )

    def begin(self, lock_for: KeyOfCall | None) -> None:
        """Starts the attempt, and makes its guard the current guard."""
        message = self.message
        try:
            key = lock_for and functools.partial(lock_for, message.args, message.kwargs)
            self.scope = _scopes.begin(run_blocking(self.start(key)))
        except JobRejected as rejection:
            if isinstance(rejection, JobMerged) and not stored_results(self.broker, message):
                # `Results` then stores `None`, so that `get_result` returns.
                message.options[SKIPPED] = True
                raise SkipMessage from None
            if self.follow_up is not None and not rejection.requeue:
                self.failure = follow_skipped(self.broker, message, self.follow_up, rejection)
            raise
        message.options.pop(REQUEUES, None)

    async def start_unlocked(self) -> UnlockedJob:
        job = await super().start_unlocked()
        self.message.options.pop(REQUEUES, None)
        return job

    def call_actor(self, call: Callable[[], Any]) -> Any:
        """Makes the worker's call of the actor. A middleware cannot fail the actor afterwards."""
        if_done = SkipIfDone()
        try:
            with if_done if self.unlocked is None else self.unlocked.running():
                result = call()
                has_lock = self.unlocked is None and not self.guard._is_detached
                if has_lock and self.guard._may_have_stopped_early():
                    self.guard.check()
                return result
        except Exception as error:
            if run_blocking(self.requeue_if_closed(error)):
                skip(self.message)
            if self.merging is not None:
                self.message.options[STAMP] = self.merging.stamp_for_retry(self.guard)
            raise
        assert if_done.error is not None
        return self._substitute_result(if_done.error)

    def _substitute_result(self, cause: AlreadyDoneError) -> Any:
        """Returns the stored result of a message whose work the database has recorded, or `None`.

        Raises:
            SkipMessage: No result is stored, and a next step would receive it. The message has failed.
        """
        if stored := stored_results(self.broker, self.message):
            return stored[0]
        self.has_result = False
        if self.follow_up is not None and self.follow_up.takes_result:
            skip(self.message, report_missing_result(self.message, cause))
        return None

    def enters(self, actor: Actor[..., Any]) -> bool:
        """Returns `True` for the first call of the message's actor, which is the worker's call."""
        is_first = not self.has_entered and self.message.actor_name == actor.actor_name
        self.has_entered |= is_first
        return is_first

    def requeue(self, fields: Fields, delay: float) -> None:
        options = fields if self.merging is None else {**fields, MOVED: True}
        self.broker.enqueue(self.message.copy(options=options), delay=int(delay * 1000))

    def time_to_expiry(self) -> float:
        message, actor = self.message, self.broker.get_actor(self.message.actor_name)
        # An actor's `max_age=None` turns off the middleware's limit.
        limits_ms = [
            message.options.get("max_age") or actor.options.get("max_age", each.max_age) or math.inf
            for each in self.broker.middleware
            if isinstance(each, AgeLimit)
        ]
        return float(message.message_timestamp + min(limits_ms, default=math.inf)) / 1000 - time.time()

    def task_name(self) -> str:
        return str(self.message.actor_name)

    def priority(self) -> str:
        # A worker orders messages by their actor's priority, and RabbitMQ by `broker_priority`.
        actor = self.broker.get_actor(self.message.actor_name)
        return f"{actor.priority}/{self.message.options.get('broker_priority') or 0}"

    def longest_delay(self) -> float:
        return UNACKNOWLEDGED_MAX_SECONDS

    def retries_failures(self) -> bool:
        # `Retries` decides later. If it does not retry, `after_nack` releases the lock.
        return has_middleware(self.broker, Retries)


def skip(message: MessageProxy, error: Exception | None = None) -> NoReturn:
    """Ends a message that was requeued or must not run. With `error`, fails it without a retry."""
    message.options[SKIPPED] = True
    if error is None:
        # Otherwise `Results` would overwrite the result of another delivery with `None`.
        message.options["store_results"] = False
        raise SkipMessage from None
    message.fail()
    raise SkipMessage(str(error)) from error


def _limit_of(broker: Broker, message: MessageProxy) -> float | None:
    """Returns the seconds after which `TimeLimit` interrupts the actor."""
    return option_seconds("time_limit", TimeLimit, broker, message)


def option_seconds(option: str, kind: type[Middleware], broker: Broker, message: Any) -> float | None:
    """Returns a millisecond option in seconds, from the message, its actor or the middleware."""
    actor = broker.actors.get(message.actor_name)
    limits = [message.options.get(option), actor and actor.options.get(option)]
    limits += [getattr(each, option) for each in broker.middleware if isinstance(each, kind)]
    limit = next((limit for limit in limits if limit), math.inf)
    return None if limit == math.inf else limit / 1000


def _redelivery(broker: Any) -> float:
    """Returns the seconds within which the broker redelivers the message of a dead worker."""
    chance = getattr(broker, "maintenance_chance", None)
    if not chance:
        return _ACK_TIMEOUT_SECONDS
    # A worker polls each of its queues at least once per second.
    return float(broker.heartbeat_timeout / 1000 + _POLL_FACTOR * _CHANCE_SCALE / chance)


def has_middleware(broker: Broker, kind: type[Middleware]) -> bool:
    return any(isinstance(each, kind) for each in broker.middleware)
