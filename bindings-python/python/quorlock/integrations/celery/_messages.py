"""Reads a Celery task's headers and timing, and returns the task to its queue."""

# pyright: basic
# Celery's type information is incomplete.

from __future__ import annotations

import contextlib
import functools
import math
import time
from collections.abc import Callable
from dataclasses import replace
from typing import TYPE_CHECKING, Any, NoReturn
from weakref import WeakKeyDictionary, WeakSet

from celery import Celery, signals, states
from celery.app.task import Context
from celery.exceptions import Ignore, TaskPredicate
from celery.utils.time import maybe_iso8601, maybe_make_aware

from quorlock._holding._closing import UnlockedJob
from quorlock._runtime._events import logger
from quorlock.errors import AlreadyDoneError, LeaseLostError
from quorlock.guard import Guard
from quorlock.integrations._rules._attempts import Attempt, OwnMessage
from quorlock.integrations._rules._follow_ups import FollowUp, becomes_true, missing_result
from quorlock.integrations._rules._jobs import (
    FIELD,
    FIRST_TTL,
    POSTPONED,
    REDELIVERED,
    REQUEUES,
    STAMP,
    TRIED,
    TURN,
    WAITED,
    Delivery,
    Fields,
    JobDone,
    JobMerged,
    JobRejected,
)
from quorlock.integrations._rules._keys import Key
from quorlock.integrations._rules._merging import Request
from quorlock.integrations._rules._pairs import once_record_time
from quorlock.integrations._rules._rates import AnyRate
from quorlock.integrations._rules._requeue import UNACKNOWLEDGED_MAX_SECONDS, plain_delay, stored_turn
from quorlock.integrations.celery._arguments import repeats_request
from quorlock.integrations.celery._eager import EagerSkip
from quorlock.integrations.celery._merging import DEBOUNCED_UNTIL, received_hash
from quorlock.integrations.celery._rabbitmq import has_quorum_queue, is_dead_letter_header, source_queue
from quorlock.integrations.celery._steps import later_task_ids, passes_result, tasks_in
from quorlock.integrations.celery._tickets import store_ticket

if TYPE_CHECKING:
    from quorlock.integrations.celery._task import LockedTask

# The default time after which a broker redelivers an unacknowledged task. Redis takes an hour, SQS half
# an hour, and RabbitMQ at most half an hour.
_VISIBILITY_SECONDS = 3600.0
# With Redis, workers poll for such tasks. These are the defaults of the polling interval and throttle.
_RESTORE_INTERVAL_SECONDS, _RESTORE_THROTTLE = 10.0, 10.0

# Without quorum queues, a worker keeps the delayed tasks that it has fetched and times them precisely.
# A longer wait for a turn would only hold up tasks that an idle worker could run.
_TURN_WAIT_SECONDS = 0.45

# The records of the requests that have callbacks.
_follow_ups: WeakKeyDictionary[Context, FollowUp] = WeakKeyDictionary()
# The requests whose callbacks Celery is about to send.
_sending: WeakSet[Context] = WeakSet()
# The requests that fail because they have done their work, but have lost their next step.
_failing: WeakSet[Context] = WeakSet()
# The batches that have recorded that they did the work of an item.
_recorded_batches: WeakSet[Context] = WeakSet()


class NotRun(Ignore):  # type: ignore[misc]  # Celery has no types
    """Ends a delivery whose task has not run. Unlike a task's own `Ignore`, it needs no traceback."""


class Message(Attempt[Guard]):
    """The message of a task's current request."""

    decisions = (TaskPredicate,)
    _replacement: Ignore | None = None
    _debounce_left = 0.0

    def __init__(self, task: LockedTask, rate: AnyRate | None = None) -> None:
        request: Any = task.request
        delivery = replace(delivery_of(task, request), turn=stored_turn(_pop_header(request, TURN)))
        if delivery.turn is not None and (due_in := _seconds_until(task.app, request.eta)) is not None:
            delivery = replace(delivery, ready_at=time.time() + due_in)
            if not has_quorum_queue(task.app):
                delivery = replace(delivery, turn_wait=_TURN_WAIT_SECONDS)
        fields = {name: header(request, name) for name in (TRIED, FIRST_TTL, REQUEUES, POSTPONED)}
        fields[FIELD] = ticket_of(request)
        policy = replace(task.quorlock_policy, busy_delay=task.quorlock_busy_delay)
        policy = policy.after_attempts(request.retries)
        super().__init__(task.quorlock_client, policy, delivery, request.id, fields)
        # Neither a requeue nor `retry_on_worker_lost` keeps the broker's redelivery flag.
        may_hide_flag = _pop_header(request, REDELIVERED) is not False and self.requeues
        was_resent = may_hide_flag or (request.retries and getattr(task, "retry_on_worker_lost", False))
        # A replacement is sent while the replaced task still holds its lock.
        may_find_own_lock = is_redelivered(request) or was_resent or _nesting(request)
        if request.is_eager:
            self.policy = self.policy.without_queue()
        else:
            self.policy = self.policy.with_redelivery(bool(may_find_own_lock))
        self.task, self.request = task, request
        self.rate = None if rate is None else lambda: rate
        if (request.callbacks or request.chain or request.chord) and not request.is_eager:
            self.follow_up = _follow_ups[request] = _records(task, request)
        if policy.debounce is not None:
            stamp, has_waited = _pop_header(request, STAMP), bool(_pop_header(request, WAITED))
            # A new task that copies the headers must not look requeued.
            _pop_header(request, REQUEUES)
            if isinstance(due := _pop_header(request, DEBOUNCED_UNTIL), (int, float)):
                self._debounce_left = min(due - time.time(), policy.debounce)
            must_run = self.ticket is not None or self.follow_up is not None or request.is_eager
            if not must_run and (work := received_hash(task, request)):
                self.merging = Request(
                    self.policy, work, stamp, has_waited, self.requeues, self.time_to_expiry
                )

    async def start(self, key: Callable[[], Key] | None) -> Guard:
        if self._debounce_left > 0 and self.policy.has_queue:
            delay = plain_delay(math.ceil(self._debounce_left))
            if await self._requeue(delay, is_closed=False):
                raise JobRejected(requeue=True)
        return await super().start(key)

    async def start_unlocked(self) -> UnlockedJob:
        job = await super().start_unlocked()
        # A retry would inherit the count, which lengthens its delays during an outage.
        _pop_header(self.request, REQUEUES)
        return job

    def record_success(self, result: object) -> None:
        # A replacement has taken over the callbacks.
        if self.follow_up is not None and self._replacement is None:
            super().record_success(result)
            _sending.add(self.request)

    def replaced(self, signature: Any, ending: Ignore) -> None:
        """Makes `ending` a success, unless the task's record would skip a part of its replacement."""
        if self.ticket is not None or self.guard.is_once:
            _records(self.task, self.request).record_replaced()
        if not any(self._has_same_once_key(each) for each in tasks_in(signature)):
            self._replacement = ending

    def _has_same_once_key(self, signature: Any) -> bool:
        task: Any = self.task.app.tasks.get(signature["task"])
        if getattr(task, "quorlock_key", None) is None:
            return False
        args, kwargs = tuple(signature.get("args") or ()), signature.get("kwargs") or {}
        # A later step of a chain also receives a result, which is not known yet.
        for given in (args, (None, *args)):
            with contextlib.suppress(Exception):
                return once_record_time(self.guard, task._lock_for(given, kwargs)) > 0
        return False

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
        # The publisher may have hidden the arguments from logs and events.
        same.apply_async(argsrepr=request.get("argsrepr"), kwargsrepr=request.get("kwargsrepr"))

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
        if error is not None and error is self._replacement:
            # The replacement has this task's ID, so a failure would also end its chain or chord.
            error, self.can_fail_after_return = None, False
            # The replacement may still fail.
            self.merging = None
        else:
            self._replacement = None
        guard = self.guard
        is_completed = guard._ended_before_loss and not (guard._ended_unfinished or guard._is_detached)
        try:
            await super().end(error, result, function)
        except LeaseLostError:
            if self.can_fail_after_return:
                raise
        if not is_completed:
            return
        # The task has completed itself, so its message is further work. The ticket would skip it,
        # even after an unconfirmed `complete()`, which the client keeps retrying.
        for sent in self.own_messages:
            if sent.send_without_ticket is not None and sent.would_be_skipped():
                sent.send_without_ticket()

    def remember_ticket(self, fields: Fields) -> None:
        store_ticket(self.task, self.request, fields[FIELD])

    def time_to_expiry(self) -> float:
        # A requeue keeps `expires`, but not the `expiration` of the broker's message.
        seconds = _seconds_until(self.task.app, self.request.expires)
        return math.inf if seconds is None else seconds

    def task_name(self) -> str:
        return str(self.task.name)

    def priority(self) -> str:
        return _priority(self.request)

    def longest_delay(self) -> float:
        return min(_visibility_timeout(self.task.app) / 2, UNACKNOWLEDGED_MAX_SECONDS)

    def retries_failures(self) -> bool:
        # A task class can retry from its own `__call__`. If it does not, `task_failure` is signalled.
        return True

    def skip(self, rejection: JobRejected) -> Any:
        """Returns the result of a task that does not run now. Celery then sends the task's callbacks.

        Raises:
            NotRun: The task was requeued, or its result or failure is stored in another way.
            AlreadyDoneError: This task did the work, but its result or its replacement is lost.
        """
        request, follow_up, is_done = self.request, self.follow_up, isinstance(rejection, JobDone)
        if rejection.requeue:
            raise NotRun from None
        if (
            is_done
            and not request.is_eager
            and (records := _records(self.task, request)).was_replaced()
        ):
            is_lost = records.is_owed(by_any_copy=True)
            if is_lost and stored_state(self.task, request)[0] not in states.READY_STATES:
                text = "task %s is done, but the broker has lost its replacement. Send the replacement"
                _fail(request, AlreadyDoneError(text % request.id))
            raise NotRun from None
        if follow_up is not None:
            return self._skip_before_follow_up(follow_up, rejection)
        if is_redelivered(request) and not isinstance(rejection, JobMerged):
            if is_done:
                self._store_missing_result()
            raise NotRun from None
        if request.is_eager and passes_result(request):
            _abort(self.task, request, missing_result(str(self.task.name), rejection))
        if self.ticket is not None or stored_state(self.task, request)[0] == states.SUCCESS:
            raise NotRun from None
        return None

    def _skip_before_follow_up(self, follow_up: FollowUp, rejection: JobRejected) -> Any:
        request, is_done = self.request, isinstance(rejection, JobDone)
        is_handled = not follow_up.is_owed(by_any_copy=True) if is_done else follow_up.is_running()
        state, stored = stored_state(self.task, request)
        # Celery stores a result after it has sent the callbacks, but before it notifies a chord.
        if is_handled or (state == states.SUCCESS and not (request.chord and is_done)):
            raise NotRun from None
        if is_done:
            # A task without a ticket continues its chain even if another task did the work.
            continues = self.ticket is None or follow_up.has_run()
        else:
            continues = self.ticket is None and not is_redelivered(request)
        if not continues:
            if state == states.RETRY and not is_done and is_redelivered(request):
                # The task's own retry holds the lock.
                raise NotRun from None
            _abort(self.task, request, missing_result(str(self.task.name), rejection))
        if state != states.SUCCESS and follow_up.takes_result and not follow_up.returned_none():
            if state in states.READY_STATES:
                raise NotRun from None
            error = missing_result(str(self.task.name), rejection)
            if is_done and follow_up.has_run(if_unknown=False):
                _fail(request, error)
            _abort(self.task, request, error)
        if is_done:
            _sending.add(request)
        return stored

    def _store_missing_result(self) -> None:
        """Stores `None` if a completed task has no result, so that `get()` does not wait forever."""
        task: Any = self.task
        if _ignores_result(task, self.request):
            return
        # Celery would not replace `None` with the result that another worker is about to store.
        becomes_true(lambda: stored_state(task, self.request)[0] in (None, states.SUCCESS))
        if stored_state(task, self.request)[0] != states.SUCCESS:
            task.backend.mark_as_done(self.job_id, None, self.request)


class BatchItem(Attempt[Guard]):
    """An item of `map`, `starmap` or a chunk. Requeueing the batch would repeat its completed items."""

    def __init__(self, task: LockedTask, batch: Context, rate: AnyRate | None = None) -> None:
        policy = replace(task.quorlock_policy, busy_delay=task.quorlock_busy_delay)
        policy = policy.with_redelivery(is_redelivered(batch))
        super().__init__(task.quorlock_client, policy, delivery_of(task, batch), batch.id, {})
        self.task, self.batch = task, batch
        self.rate = None if rate is None else lambda: rate

    def task_name(self) -> str:
        return str(self.task.name)

    def priority(self) -> str:
        return _priority(self.batch)

    def can_requeue(self) -> bool:
        return False

    def requeue(self, fields: Fields, delay: float) -> None:
        raise AssertionError("an item of a batch has no message")

    def record_success(self, result: object) -> None:
        if self.batch not in _recorded_batches and passes_result(self.batch):
            _recorded_batches.add(self.batch)
            _records(self.task, self.batch).record_ran()

    def skip(self, rejection: JobRejected) -> None:
        """Returns the result of an item that does not run."""
        skip_item(self.task, self.batch, rejection)


def skip_item(task: Any, batch: Context, cause: JobRejected | AlreadyDoneError) -> None:
    """Ends `batch` if its next step would receive `None` for an item that has no result."""
    if not passes_result(batch):
        return
    error = missing_result(task.name, cause)
    if batch.is_eager:
        # Celery's own task runs the batch, so nothing would unwrap an `EagerSkip`.
        batch.errbacks = None
        raise error from None
    is_done = isinstance(cause, JobDone)
    if is_redelivered(batch) and stored_state(task, batch)[0] not in states.READY_STATES:
        has_run = is_done and _records(task, batch).has_run(if_unknown=False)
        if has_run or isinstance(cause, AlreadyDoneError):
            _fail(batch, error)
    _abort(task.app.current_worker_task, batch, error)


def substitute_result(task: Any, request: Context, cause: JobRejected | AlreadyDoneError) -> Any:
    """Returns the stored result of a task whose function has not returned, or else `None`.

    If no result is stored and a next step would receive it, fails the task instead.
    """
    state, stored = stored_state(task, request)
    if state != states.SUCCESS and passes_result(request):
        error = missing_result(task.name, cause)
        # The database does not record which task has committed. After a crash, it was this task.
        if is_redelivered(request) and state not in states.READY_STATES:
            _fail(request, error)
        _abort(task, request, error)
    return stored


def _fail(request: Context, error: Exception) -> NoReturn:
    """Fails a task that did the work itself, but has lost its next step. Its error callbacks run."""
    _failing.add(request)
    raise error from None


def _abort(task: Any, request: Context, error: Exception) -> NoReturn:
    """Fails a skipped task and its later steps. Runs no error callback, which could undo other work."""
    if request.is_eager:
        if task.store_eager_result and not _ignores_result(task, request):
            task.backend.store_result(request.id, error, states.FAILURE, request=request)
        raise EagerSkip(error) from None
    if stored_state(task, request)[0] not in states.READY_STATES:
        logger.error("%s", error)
        stores = not _ignores_result(task, request) or task.store_errors_even_if_ignored
        if not task.backend.persistent:
            # The RPC backend has no chords, and needs each step's address to send it the error.
            task.backend.mark_as_failure(
                request.id, error, request=request, store_result=stores, call_errbacks=False
            )
        elif stores:
            # `mark_as_failure` would notify a chord, whose last task then runs the error callbacks.
            task.backend.store_result(request.id, error, states.FAILURE, request=request)
        _fail_later_tasks(task, request, error)
    raise Ignore from None


def _ignores_result(task: Any, request: Context) -> bool:
    option = vars(request).get("ignore_result")
    return bool(task.ignore_result if option is None else option)


def _records(task: LockedTask, request: Context) -> FollowUp:
    is_redis = task.app.pool.connection.transport.driver_type == "redis"
    broker_set = functools.partial(_broker_set, task.app) if is_redis else None
    # A replacement has the ID of the task that it replaces.
    name = f"{request.id}:{_nesting(request)}" if _nesting(request) else request.id
    redelivery = delivery_of(task, request).redelivery
    return FollowUp(task.quorlock_client, name, redelivery, broker_set, passes_result(request))


def _fail_later_tasks(task: Any, request: Context, error: Exception) -> None:
    """Stores `error` for all later tasks. Celery stops at a nested chord, or with `ignore_result`."""
    if task.backend.persistent and not request.is_eager:
        for task_id in later_task_ids(request):
            task.backend.store_result(task_id, error, states.FAILURE)


def stored_state(task: Any, request: Context) -> tuple[str | None, Any]:
    """Returns the state in the result backend, or `None` if it is unknown, and a success's result."""
    # A disabled backend raises, and reading from the RPC backend would consume the result.
    with contextlib.suppress(Exception):
        if task.backend.persistent and not request.is_eager:
            entry = task.backend.get_task_meta(request.id)
            return entry["status"], entry["result"] if entry["status"] == states.SUCCESS else None
    return None, None


def _record_sent(sender: Any = None, **_: object) -> None:
    """Records that Celery has sent a successful task's callbacks and has notified its chord."""
    if sender.request in _sending:
        _follow_ups[sender.request].record_sent()


def _propagate_failure(sender: Any, exception: Exception, **_: object) -> None:
    if sender.request in _failing:
        _fail_later_tasks(sender, sender.request, exception)


def _end_follow_up(sender: Any = None, **_: object) -> None:
    if (follow_up := _follow_ups.pop(sender.request, None)) is not None:
        follow_up.end()


signals.task_success.connect(_record_sent)
signals.task_failure.connect(_propagate_failure)
signals.task_postrun.connect(_end_follow_up)


def _nesting(request: Context) -> int:
    """Returns how many `replace()` calls have led to this request."""
    return request.get("replaced_task_nesting") or 0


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


def _priority(request: Context) -> str:
    return str((request.delivery_info or {}).get("priority") or 0)


def _pop_header(request: Context, name: str) -> Any:
    """Returns a custom header and removes it, so that a retry or a copy does not inherit it."""
    attribute = vars(request).pop(name, None)
    return (request.headers or {}).pop(name, attribute)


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
