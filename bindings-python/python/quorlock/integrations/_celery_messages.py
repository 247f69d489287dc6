"""Reads a Celery task's headers and timing, and returns the task to its queue."""

# pyright: basic
# Celery's type information is incomplete.

from __future__ import annotations

import contextlib
import functools
import math
import time
from dataclasses import replace
from typing import TYPE_CHECKING, Any
from weakref import WeakKeyDictionary

from celery import signals, states
from celery.exceptions import Ignore, TaskPredicate
from celery.utils.time import maybe_iso8601, maybe_make_aware

from quorlock.guard import Guard
from quorlock.integrations._attempts import Attempt
from quorlock.integrations._celery_arguments import repeats_request
from quorlock.integrations._celery_rabbitmq import has_quorum_queue, is_dead_letter_header, source_queue
from quorlock.integrations._follow_ups import FollowUp
from quorlock.integrations._jobs import (
    FIELD,
    FIRST_TTL,
    POSTPONED,
    REQUEUES,
    TRIED,
    TURN,
    Delivery,
    JobDone,
)
from quorlock.integrations._requeue import UNACKNOWLEDGED_MAX_SECONDS, stored_turn

if TYPE_CHECKING:
    from collections.abc import Callable

    from celery import Celery
    from celery.app.task import Context

    from quorlock.integrations._attempts import OwnMessage
    from quorlock.integrations._jobs import Fields, JobRejected
    from quorlock.integrations.celery import LockedTask

# The default time after which a broker redelivers an unacknowledged task. Redis takes an hour, SQS half
# an hour, and RabbitMQ at most half an hour.
_VISIBILITY_SECONDS = 3600.0
# With Redis, workers poll for such tasks. These are the defaults of the polling interval and throttle.
_RESTORE_INTERVAL_SECONDS, _RESTORE_THROTTLE = 10.0, 10.0

# Without quorum queues, a worker keeps the delayed tasks that it has fetched and times them precisely.
# A longer wait for a turn would only hold up tasks that an idle worker could run.
_TURN_WAIT_SECONDS = 0.45

# The requests whose callbacks Celery is about to send.
_sending: WeakKeyDictionary[Context, FollowUp] = WeakKeyDictionary()


class Message(Attempt[Guard]):
    """The message of a task's current request."""

    decisions = (TaskPredicate,)

    def __init__(self, task: LockedTask) -> None:
        request: Any = task.request
        delivery = replace(delivery_of(task, request), turn=_pop_turn(request))
        if delivery.turn is not None and (due_in := _seconds_until(task.app, request.eta)) is not None:
            delivery = replace(delivery, ready_at=time.time() + due_in)
            if not has_quorum_queue(task.app):
                delivery = replace(delivery, turn_wait=_TURN_WAIT_SECONDS)
        fields = {name: header(request, name) for name in (TRIED, FIRST_TTL, REQUEUES)}
        fields[FIELD] = ticket_of(request)
        policy = replace(task.quorlock_policy, busy_delay=task.quorlock_busy_delay)
        policy = policy.after_attempts(request.retries)
        super().__init__(task.quorlock_client, policy, delivery, request.id, fields)
        # Neither a requeue nor `retry_on_worker_lost` keeps the broker's redelivery flag.
        was_resent = self.requeues or (request.retries and getattr(task, "retry_on_worker_lost", False))
        if request.is_eager:
            self.policy = self.policy.without_queue()
        else:
            self.policy = self.policy.with_redelivery(is_redelivered(request) or bool(was_resent))
        self.task, self.request = task, request
        if (request.callbacks or request.chain or request.chord) and not request.is_eager:
            is_redis = task.app.pool.connection.transport.driver_type == "redis"
            broker_set = functools.partial(_broker_set, task.app) if is_redis else None
            self.follow_up = FollowUp(task.quorlock_client, request.id, delivery.redelivery, broker_set)

    async def _prepare_completion(self) -> None:
        await super()._prepare_completion()
        if self.follow_up is not None and self.is_sending:
            _sending[self.request] = self.follow_up

    def requeue(self, fields: Fields, delay: float) -> None:
        app, request, queue = self.task.app, self.request, None
        if TURN in fields:
            # The broker would deliver a second copy of a task that is delayed for longer.
            delay = min(delay, _visibility_timeout(app) / 2)
        if has_quorum_queue(app):
            # A turn should not be late, and `busy_delay` must not be shortened.
            delay = max(math.floor(delay), 1) if TURN in fields else math.ceil(delay)
            queue = source_queue(app, request)
        same: Any = self.task.signature_from_request(
            queue=queue, countdown=delay, retries=request.retries, headers=headers_with(request, fields)
        )
        same.apply_async()

    def prepare_own_message(
        self, options: dict[str, Any], send_unchanged: Callable[[], object]
    ) -> tuple[OwnMessage, Fields]:
        """Describes a task that is sent with this message's ID, and returns the headers to add."""
        task, headers = self.task, options.get("headers") or {}
        arguments = tuple(options.get("args") or ()), options.get("kwargs") or {}
        key = None if task.quorlock_key is None else functools.partial(task._lock_for, *arguments)
        delay = delay_of(task.app, options)
        own = self.own_message(headers.get(FIELD), key, delay)
        added: Fields = {}
        # Celery copies no headers. The same work needs the ticket to run, or to take over its lock.
        is_unfinished = self.guard.is_held and self.has_once_ticket()
        needs_ticket = own.would_be_skipped() and self.has_once_ticket()
        runs_without_ticket = self.policy.unlocked != "fail" and not needs_ticket
        if FIELD not in headers and (is_unfinished or self.policy.unlocked == "fail"):
            needs_ticket = needs_ticket or repeats_request(task, self.request, *arguments)
        if FIELD not in headers and needs_ticket:
            own, added = self.own_message(self.ticket, key, delay), {FIELD: self.ticket, TRIED: True}
            if runs_without_ticket:
                own = own._replace(send_without_ticket=send_unchanged)
        if own.has_ticket and is_unfinished:
            added[POSTPONED] = True
        return own, added

    async def end(
        self, error: BaseException | None, result: object = None, function: object = None
    ) -> None:
        guard = self.guard
        is_completed = guard._ended_before_loss and not (guard._ended_unfinished or guard._is_detached)
        await super().end(error, result, function)
        if not is_completed:
            return
        # The task has completed itself, so its message is further work. The ticket would skip it,
        # even after an unconfirmed `complete()`, which the client keeps retrying.
        for sent in self.own_messages:
            if sent.send_without_ticket is not None and sent.would_be_skipped():
                sent.send_without_ticket()

    def remember_ticket(self, fields: Fields) -> None:
        self.task._store_ticket(self.request, fields[FIELD])

    def time_to_expiry(self) -> float:
        # A requeue keeps `expires`, but not the `expiration` of the broker's message.
        seconds = _seconds_until(self.task.app, self.request.expires)
        return math.inf if seconds is None else seconds

    def longest_delay(self) -> float:
        return min(_visibility_timeout(self.task.app) / 2, UNACKNOWLEDGED_MAX_SECONDS)

    def retries_failures(self) -> bool:
        # A task class can retry from its own `__call__`. If it does not, `task_failure` is signalled.
        return True

    def skip(self, rejection: JobRejected) -> Any:
        """Returns the result of a task that does not run now. Celery then sends the task's callbacks.

        Raises:
            Ignore: The task was requeued, or another delivery or task provides its result.
        """
        request, is_done = self.request, isinstance(rejection, JobDone)
        follow_up = self.follow_up if is_done else None
        if follow_up is not None:
            # A new task without a ticket continues its chain even if another task did the work.
            is_new = self.ticket is None and not is_redelivered(request)
            continues = follow_up.is_owed(by_any_copy=is_new)
        elif is_redelivered(request):
            continues = False
            if is_done:
                self._store_missing_result()
        else:
            continues = self.ticket is None and not rejection.requeue
        stored = self._stored_result() if continues and is_done else None
        # Celery stores a result after it has sent the callbacks, but before it notifies a chord.
        if not continues or (stored is not None and not request.chord):
            raise Ignore from None
        if follow_up is not None:
            _sending[request] = follow_up
        return None if stored is None else stored["result"]

    def _store_missing_result(self) -> None:
        """Stores `None` if a completed task has no result, so that `get()` does not wait forever."""
        task: Any = self.task
        option = vars(self.request).get("ignore_result")
        is_ignored = task.ignore_result if option is None else option
        if not is_ignored and self._stored_result() is None:
            task.backend.mark_as_done(self.job_id, None, self.request)

    def _stored_result(self) -> dict[str, Any] | None:
        """Returns the result backend's entry if an earlier delivery has stored a success."""
        backend: Any = self.task.backend
        # A disabled backend raises, and reading from the RPC backend would consume the result.
        with contextlib.suppress(Exception):
            if backend.persistent and not self.request.is_eager:
                entry: dict[str, Any] = backend.get_task_meta(self.job_id)
                return entry if entry["status"] == states.SUCCESS else None
        return None


class BatchItem(Attempt[Guard]):
    """An item of `map`, `starmap` or a chunk. Requeueing the batch would repeat its completed items."""

    def __init__(self, task: LockedTask, batch: Context) -> None:
        policy = replace(task.quorlock_policy, busy_delay=task.quorlock_busy_delay)
        policy = policy.with_redelivery(is_redelivered(batch))
        super().__init__(task.quorlock_client, policy, delivery_of(task, batch), batch.id, {})

    def can_requeue(self) -> bool:
        return False

    def requeue(self, fields: Fields, delay: float) -> None:
        raise AssertionError("an item of a batch has no message")

    def skip(self, rejection: JobRejected) -> None:
        """Returns the result of an item that does not run."""


def _record_sent(sender: Any = None, **_: object) -> None:
    """Records that Celery has sent a successful task's callbacks and has notified its chord."""
    if (follow_up := _sending.pop(sender.request, None)) is not None:
        follow_up.record_sent()


signals.task_success.connect(_record_sent)


def _broker_set(app: Any, *args: Any, **options: Any) -> Any:
    with app.producer_or_acquire() as producer:
        return producer.channel.client.set(*args, **options)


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
