"""Reads a Celery task's headers and timing, and returns the task to its queue."""

# pyright: basic
# Celery's type information is incomplete.

from __future__ import annotations

import math
import time
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Any

from celery.utils.time import maybe_iso8601, maybe_make_aware

from quorlock._runtime._events import logger
from quorlock.guard import Guard
from quorlock.integrations._attempts import Attempt
from quorlock.integrations._celery_rabbitmq import has_quorum_queue, is_dead_letter_header, source_queue
from quorlock.integrations._jobs import FIELD, REQUEUES, TRIED, TURN, Delivery
from quorlock.integrations._requeue import requeue_count, requeue_delay, stored_turn

if TYPE_CHECKING:
    from celery import Celery
    from celery.app.task import Context

    from quorlock.integrations._requeue import Turn
    from quorlock.integrations.celery import LockedTask

# The default time after which a broker redelivers an unacknowledged task. Redis takes an hour, SQS half
# an hour, and RabbitMQ at most half an hour.
_VISIBILITY_SECONDS = 3600.0
# With Redis, workers poll for such tasks. These are the defaults of the polling interval and throttle.
_RESTORE_INTERVAL_SECONDS, _RESTORE_THROTTLE = 10.0, 10.0

# Without quorum queues, a worker keeps the delayed tasks that it has fetched and times them precisely.
# A longer wait for a turn would only hold up tasks that an idle worker could run.
_TURN_WAIT_SECONDS = 0.45


@dataclass
class Message(Attempt[Guard]):
    """The message of a task's current request."""

    task: LockedTask
    requeues: int

    @staticmethod
    def of(task: LockedTask) -> Message:
        request: Any = task.request
        delivery = replace(delivery_of(task, request), turn=_pop_turn(request))
        if delivery.turn is not None and (due_in := _seconds_until(task.app, request.eta)) is not None:
            delivery = replace(delivery, ready_at=time.time() + due_in)
            if not has_quorum_queue(task.app):
                delivery = replace(delivery, turn_wait=_TURN_WAIT_SECONDS)
        requeues = requeue_count(header(request, REQUEUES))
        # Neither a requeue nor `retry_on_worker_lost` keeps the broker's redelivery flag.
        was_resent = requeues > 0 or (request.retries and getattr(task, "retry_on_worker_lost", False))
        policy = task.quorlock_policy.after_attempts(request.retries or header(request, TRIED))
        if request.is_eager:
            policy = policy.without_queue()
        else:
            policy = policy.with_redelivery(is_redelivered(request) or bool(was_resent))
        client, busy_delay = task.quorlock_client, task.quorlock_busy_delay
        return Message(client, ticket_of(request), policy, delivery, busy_delay, task, requeues)

    def requeue(self, turn: Turn | None) -> bool:
        app, request = self.task.app, self.task.request
        delay, queue = requeue_delay(self.busy_delay, self.requeues, turn), None
        if turn is not None:
            # The broker would deliver a second copy of a task that is delayed for longer.
            delay = min(delay, _visibility_timeout(app) / 2)
        if has_quorum_queue(app):
            # A turn should not be late, and `busy_delay` must not be shortened.
            delay = math.ceil(delay) if turn is None else max(math.floor(delay), 1)
            queue = source_queue(app, request)
        self.requeues += 1
        changes = {
            FIELD: self.ticket,
            REQUEUES: self.requeues,
            TURN: None if turn is None else turn.number,
            TRIED: self.policy.has_started or None,
        }
        same: Any = self.task.signature_from_request(
            queue=queue,
            countdown=delay,
            retries=request.retries,
            headers=headers_with(request, changes),
        )
        try:
            same.apply_async()
        except Exception as error:
            text = "task %s could not be requeued and waits for its lock in the worker: %s"
            logger.warning(text, request.id, error)
            return False
        return True

    def retries_failures(self) -> bool:
        # A task class can retry from its own `__call__`. If it does not, `task_failure` is signalled.
        return True


class BatchItem(Attempt[Guard]):
    """An item of `map`, `starmap` or a chunk. Requeueing the batch would repeat its completed items."""

    @staticmethod
    def of(task: LockedTask, batch: Context) -> BatchItem:
        policy = task.quorlock_policy.with_redelivery(is_redelivered(batch))
        delivery = delivery_of(task, batch)
        return BatchItem(task.quorlock_client, None, policy, delivery, task.quorlock_busy_delay)

    def can_requeue(self) -> bool:
        return False

    def requeue(self, turn: Turn | None) -> bool:
        return False

    def retries_failures(self) -> bool:
        return False


def delivery_of(task: LockedTask, request: Context) -> Delivery:
    """Returns the broker's redelivery time and the time limit of `request`."""
    options = task.app.conf.broker_transport_options or {}
    poll_delay = float(options.get("unacked_restore_interval") or _RESTORE_INTERVAL_SECONDS)
    poll_delay *= float(options.get("unacked_restore_throttle") or _RESTORE_THROTTLE)
    hard, soft = request.timelimit or (None, None)
    soft = soft or task.soft_time_limit
    limit = hard or task.time_limit or soft
    return Delivery(_visibility_timeout(task.app) + poll_delay, limit, soft)


def delay_of(app: Celery, options: dict[str, Any]) -> float:
    """Returns the seconds before Celery lets a task with these options start."""
    if options.get("countdown"):
        return float(options["countdown"])
    return _seconds_until(app, options.get("eta")) or 0.0


def expires_after(task: LockedTask, options: dict[str, Any]) -> float | None:
    """Returns the seconds after which Celery or the broker discards a task with these options."""
    limits = [options.get("expires", task.expires), options.get("expiration")]
    found = [_seconds_until(task.app, limit) for limit in limits]
    return min((seconds for seconds in found if seconds is not None), default=None)


def ticket_of(request: Context) -> str | None:
    """Returns the encoded ticket of `request`, if it has one."""
    ticket: str | None = header(request, FIELD) or None
    return ticket


def header(request: Context, name: str) -> Any:
    """Returns a custom header, which Celery stores in `headers` or as an attribute."""
    value = (request.headers or {}).get(name)
    return request.get(name) if value is None else value


def headers_with(request: Context, changes: dict[str, Any]) -> dict[str, Any]:
    """Returns the headers for resending `request`. `None` removes a Quorlock header."""
    options: dict[str, Any] = request.as_execution_options()
    headers = {**(options.get("headers") or {}), **changes}
    return {
        name: value
        for name, value in headers.items()
        if (value is not None or not name.startswith(FIELD)) and not is_dead_letter_header(name)
    }


def is_redelivered(request: Context) -> bool:
    """Returns whether the broker has delivered this message before."""
    return bool((request.delivery_info or {}).get("redelivered"))


def _pop_turn(request: Context) -> int | None:
    """Returns the task's turn and removes it, so that a retry or a copy does not inherit it."""
    attribute = vars(request).pop(TURN, None)
    return stored_turn((request.headers or {}).pop(TURN, attribute))


def _visibility_timeout(app: Celery) -> float:
    options = app.conf.broker_transport_options or {}
    return float(options.get("visibility_timeout") or _VISIBILITY_SECONDS)


def _seconds_until(app: Celery, moment: Any) -> float | None:
    """Converts a datetime or ISO 8601 string to seconds from now. Numbers are unchanged."""
    if moment is None or isinstance(moment, (int, float)):
        return moment
    # Apply the time zone in the same way as the worker.
    at: Any = maybe_iso8601(moment)
    at = maybe_make_aware(at, app.conf.timezone)
    return float((at - app.now()).total_seconds())
