"""Locked Celery tasks. See `docs/guides/celery.md` and `quorlock.integrations`.

Examples:
    >>> from celery import Celery
    >>> from quorlock import Client, Guard
    >>> from quorlock.integrations.celery import locked_task
    >>> client = Client(["memory://celery-doc"])
    >>> app = Celery(broker="memory://")
    >>> @app.task(base=locked_task(client), acks_late=True, reject_on_worker_lost=True)
    ... def charge(invoice: int) -> None:
    ...     Guard.current().check()
    >>> result = charge.lock_and_apply("invoice:42", args=(42,))  # None if already scheduled

    With these two options, Celery redelivers the task if its worker dies.

    A task with a `key` acquires its lock whenever its body runs, for example after `delay()`:

    >>> @app.task(base=locked_task(client, key="report:{day}", when_held="skip"))
    ... def report(day: str) -> str:
    ...     return "written"
    >>> report.apply(args=("monday",)).get()
    'written'

    A client that is created before the prefork workers start works in each worker. Process, thread and
    greenlet pools are supported.
"""

# pyright: basic
# Celery's type information is incomplete.

from __future__ import annotations

import contextlib
import inspect
import itertools
import math
import time
from collections.abc import Mapping
from dataclasses import replace
from typing import TYPE_CHECKING, Any
from weakref import WeakSet

from celery import Task, signals
from celery.backends.base import BaseKeyValueStoreBackend
from celery.exceptions import Ignore
from celery.utils.time import maybe_iso8601, maybe_make_aware

from quorlock._events import logger
from quorlock._mistakes import warn_of_old_version
from quorlock.client import Client
from quorlock.errors import QuorlockError, invalid
from quorlock.integrations._already_done import SkipIfDone, is_already_done
from quorlock.integrations._calls import (
    acquire_for_call,
    allow_blocking,
    covers,
    enclosing_guard,
    explain_missing_guard,
    for_caller,
)
from quorlock.integrations._celery_beat import PersistentScheduler, Scheduler
from quorlock.integrations._celery_calls import (
    Call,
    batch_request,
    calling,
    class_run,
    current_call,
    inherit_app_task_class,
    intercepted,
    is_error_callback,
    without_wrappers,
)
from quorlock.integrations._celery_rabbitmq import has_quorum_queue, is_dead_letter_header, source_queue
from quorlock.integrations._jobs import (
    FIELD,
    REQUEUES,
    TURN,
    Delivery,
    Expired,
    JobRejected,
    Policy,
    Unlocked,
    WhenHeld,
    abandon,
    acquire_for_job,
    adopt_ticket,
    check_client,
    check_key,
    detach_for_retry,
    inspect_returned,
    job_scope,
    lock_of,
    publish,
)
from quorlock.integrations._permits import adopt_with_permit, is_permit_ticket
from quorlock.integrations._requeue import (
    BACKOFF,
    check_delay,
    requeue_count,
    requeue_delay,
    stored_turn,
    worker_pause,
)

if TYPE_CHECKING:
    from collections.abc import Callable

    from celery import Celery
    from celery.result import AsyncResult

    from quorlock.guard import Guard
    from quorlock.lock import Lock
    from quorlock.options import Span

__all__ = ["LockedTask", "PersistentScheduler", "Scheduler", "locked_task", "purge_locked"]

warn_of_old_version("celery", "5.4")

# The default time after which a broker redelivers an unacknowledged task. Redis takes an hour, SQS half
# an hour, and RabbitMQ at most half an hour.
_VISIBILITY_SECONDS = 3600.0
# With Redis, workers poll for such tasks. These are the defaults of the polling interval and throttle.
_RESTORE_INTERVAL_SECONDS, _RESTORE_THROTTLE = 10.0, 10.0

# Without quorum queues, a worker keeps the delayed tasks that it has fetched and times them precisely.
# A longer wait for a turn would only hold up tasks that an idle worker could run.
_TURN_WAIT_SECONDS = 0.45

# Marks an eager task that was sent, for example by `delay()`, and not called by `apply()`.
_SENT = f"{FIELD}_sent"

_TEST_ADVICE = (
    "Publish the task with lock_and_apply(), test it with apply(args, lock_key=...), "
    "or give locked_task() a key."
)

_RETRY_PARAMETERS = ("args", "kwargs", "exc", "throw", "eta", "countdown", "max_retries")

# Requests whose body has started. Celery copies a request's attributes into headers, so the request
# itself cannot store this.
_started: WeakSet[Any] = WeakSet()


class LockedTask(Task):  # type: ignore[misc]  # Celery has no types
    """The base class of locked tasks. Create it with `locked_task`.

    The lock is acquired in `__call__`, so the `__call__` of your application's own task class also runs
    under the lock. If a subclass overrides `__call__` without calling `super()`, the lock is acquired
    around `run` instead. A subclass cannot bypass the lock by overriding `run`.
    """

    abstract = True
    quorlock_client: Client
    quorlock_policy: Policy
    quorlock_busy_delay: float
    quorlock_key: Any = None

    def __new__(cls, *args: Any, **_kwargs: Any) -> LockedTask:
        """Creates the task with the application's task class and a locked `run`."""
        if args and cls.run is Task.run and callable(args[0]):
            raise invalid(
                "locked_task",
                "is not a decorator. Write @app.task(base=locked_task(client, key=...))",
            )
        inherit_app_task_class(cls)
        task: LockedTask = super().__new__(cls)
        task.run = class_run(task)
        return task

    def __setattr__(self, name: str, value: Any) -> None:
        # `autoretry_for` and tracing libraries replace `run` on the instance.
        if name == "run" and inspect.isroutine(value):
            value = intercepted(value, self._run_locked)
        super().__setattr__(name, value)

    @classmethod
    def on_bound(cls, app: Celery) -> None:
        """Validates the key when the task is defined."""
        super().on_bound(app)
        # Celery stores unknown options of `app.task()` as attributes, so this may be the user's own.
        is_unlimited = cls.quorlock_key is not None and cls.quorlock_policy.limit is None
        if is_unlimited and isinstance(vars(cls).get("limit"), int):
            text = "task %s: limit has no effect in app.task(). Pass it to locked_task() instead"
            logger.warning(text, cls.name)
        if cls.quorlock_key is not None and cls.run is not Task.run:
            lock_of(cls.quorlock_client, cls.quorlock_key, without_wrappers(cls.__new__(cls).run))

    def _lock_for(self, args: Any, kwargs: Any) -> Lock | None:
        """Returns the lock for these arguments, or `None` if the task has no key."""
        if self.quorlock_key is None:
            return None
        run = without_wrappers(self.run)
        lock_for = lock_of(self.quorlock_client, self.quorlock_key, run, self.quorlock_policy.limit)
        lock: Lock = lock_for(tuple(args), kwargs)
        return lock

    def lock_and_apply(
        self,
        key: str,
        args: tuple[Any, ...] = (),
        kwargs: dict[str, Any] | None = None,
        *,
        ticket_ttl: Span | None = None,
        **options: Any,
    ) -> AsyncResult | None:
        """Acquires the lock `key` and sends the task with its ticket.

        Args:
            key: The resource to lock. If you also passed a `key` without a `limit` to `locked_task`,
                both must produce the same lock name for this task's arguments.
            args: The task's positional arguments.
            kwargs: The task's keyword arguments.
            ticket_ttl: How long the lock stays held while the task is queued, in seconds. Default: the
                client's `ttl`. The task's delay is added to this time, up to 24 h in total. If the
                task's `expires` is earlier, the lock expires then.
            **options: Passed to `apply_async`.

        Returns:
            The task's result, or `None` if the lock is held.

        Raises:
            InvalidArgumentError: `key` differs from the task's declared key.
        """
        lock = self._lock_for(args or (), kwargs or {})
        if lock is not None and self.quorlock_policy.limit is None:
            check_key(key, lock)

        def send(ticket: str) -> AsyncResult:
            headers = {**(options.pop("headers", None) or {}), FIELD: ticket}
            sent: AsyncResult = self.apply_async(args, kwargs, headers=headers, **options)
            self._store_ticket(sent, ticket)
            return sent

        delay, expires = self._delay_of(options), self._expires_after(options)
        return publish(self.quorlock_client, key, ticket_ttl, send, delay, expires)

    def give_back(self, task: AsyncResult | str | Mapping[str, Any]) -> bool:
        """Releases the lock of a task that will not run, such as a purged task. Works in any process.

        A running task keeps its lock. If a worker runs the task anyway, it acquires the lock again. A
        worker automatically releases the lock of a revoked or expired task when it discards the task.

        Args:
            task: The result of `lock_and_apply`, or the headers of the task's message. A task ID also
                works if the result backend is a key-value store, such as Redis.

        Returns:
            `True` if the lock was released. `False` if the task is running or complete, or its
            ticket has expired.

        Raises:
            InvalidArgumentError: The task's ticket was not found.
            QuorumUnavailableError: Too few nodes responded.
        """
        if isinstance(task, Mapping):
            ticket = task.get(FIELD)
        else:
            task_id: Any = getattr(task, "id", task)
            # After a retry, the result backend has a newer ticket than the result object.
            ticket = self._stored_ticket(task_id) or getattr(task, FIELD, None)
        if ticket is None:
            raise invalid(
                "task",
                "has no ticket in the result backend, so its lock cannot be released. The task was "
                "sent without a lock, its result has expired, or the backend is not a key-value "
                "store. Pass the result of lock_and_apply() instead of the task ID. You can also "
                "pass the headers of the task's Celery message",
            )
        return abandon(self.quorlock_client, ticket)

    def _store_ticket(self, sent: Any, ticket: str) -> None:
        """Stores the ticket for `give_back`, on the result object and in the result backend."""
        # The task is sent, so an error here must not be reported as a failure to send.
        with contextlib.suppress(Exception):
            setattr(sent, FIELD, ticket)
            if isinstance(self.backend, BaseKeyValueStoreBackend):
                self.backend.set(self.backend.get_key_for_task(sent.id, f"-{FIELD}"), ticket)

    def _stored_ticket(self, task_id: str) -> str | None:
        if not isinstance(self.backend, BaseKeyValueStoreBackend):
            return None
        ticket = self.backend.get(self.backend.get_key_for_task(task_id, f"-{FIELD}"))
        return ticket.decode() if isinstance(ticket, bytes) else ticket

    def _delay_of(self, options: dict[str, Any]) -> float:
        """Returns the seconds before Celery lets a task with these options start."""
        if options.get("countdown"):
            return float(options["countdown"])
        return self._seconds_until(options.get("eta")) or 0.0

    def _expires_after(self, options: dict[str, Any]) -> float | None:
        """Returns the seconds after which Celery or the broker discards a task with these options."""
        limits = [options.get("expires", self.expires), options.get("expiration")]
        found = [self._seconds_until(limit) for limit in limits]
        return min((seconds for seconds in found if seconds is not None), default=None)

    def _seconds_until(self, moment: Any) -> float | None:
        """Converts a datetime or ISO 8601 string to seconds from now. Numbers are unchanged."""
        if moment is None or isinstance(moment, (int, float)):
            return moment
        # Apply the time zone in the same way as the worker.
        at: Any = maybe_iso8601(moment)
        at = maybe_make_aware(at, self.app.conf.timezone)
        return float((at - self.app.now()).total_seconds())

    def _delivery(self, request: Any) -> Delivery:
        """Returns the broker's redelivery time and the time limit of `request`."""
        options = self.app.conf.broker_transport_options or {}
        poll_delay = float(options.get("unacked_restore_interval") or _RESTORE_INTERVAL_SECONDS)
        poll_delay *= float(options.get("unacked_restore_throttle") or _RESTORE_THROTTLE)
        hard, soft = request.timelimit or (None, None)
        soft = soft or self.soft_time_limit
        limit = hard or self.time_limit or soft
        return Delivery(self._visibility_timeout() + poll_delay, limit, soft)

    def _visibility_timeout(self) -> float:
        options = self.app.conf.broker_transport_options or {}
        return float(options.get("visibility_timeout") or _VISIBILITY_SECONDS)

    def apply_async(self, *args: Any, **options: Any) -> Any:
        """Sends the task, like Celery's `apply_async`.

        With `task_always_eager`, the task fails in the same cases as it would in a worker.
        """
        if self.app.conf.task_always_eager:
            options["headers"] = {**(options.get("headers") or {}), _SENT: True}
        return super().apply_async(*args, **options)

    def apply(self, *args: Any, lock_key: str | None = None, **options: Any) -> Any:
        """Runs the task in this process, like Celery's `apply`.

        Args:
            *args: Passed to Celery's `apply`.
            lock_key: The resource to lock, for a task that is normally sent with `lock_and_apply`.
            **options: Passed to Celery's `apply`.

        Raises:
            InvalidArgumentError: `lock_key` is given, but the task has its own key and no `limit`.
            LockTimeoutError: `lock_key` was held for longer than the client's `wait`.
        """
        if lock_key is None:
            return super().apply(*args, **options)
        if self.quorlock_key is not None and self.quorlock_policy.limit is None:
            raise invalid(
                "lock_key",
                "is only for tasks without a key. This task already has a key from "
                "locked_task(key=...), so omit lock_key",
            )
        with self.quorlock_client.mutex(lock_key).acquire() as guard:
            ticket = guard.detach().encode()
        options["headers"] = {**(options.get("headers") or {}), FIELD: ticket}
        try:
            return super().apply(*args, **options)
        except BaseException:
            _release_unrun(self, ticket)
            raise

    def __call__(self, *args: Any, **kwargs: Any) -> Any:
        """Runs the task under its lock.

        Raises:
            NotHeldError: The task has no ticket or an expired ticket, and the `unlocked` or `expired`
                option of `locked_task` is `"fail"`.
        """
        call = super().__call__
        if self._is_message() and getattr(call, "__func__", None) is Task.__call__:
            # Outside `celery worker`, `Task.__call__` pushes a request that can hide the message.
            call = self.run
        return self._invoke(call, args, kwargs, is_run=False)

    def _run_locked(self, run: Callable[..., Any], args: Any, kwargs: Any) -> Any:
        """Calls `run`, and acquires the lock unless an outer layer of this call holds it."""
        outer = current_call(self)
        if outer is None or not outer.continues_with(args, kwargs):
            return self._invoke(run, args, kwargs, is_run=True)
        with calling(self, replace(outer, arguments=(args, kwargs))):
            return run(*args, **kwargs)

    def _is_message(self) -> bool:
        """Returns True if this call runs the current request, and False for a direct call."""
        request, outer = self.request, current_call(self)
        if request.called_directly or (outer is not None and outer.request_id == request.id):
            return False
        # Handlers such as `on_failure` can call the task again. Without a key, only the ticket can
        # protect such a call.
        return request not in _started or self.quorlock_key is None

    @allow_blocking()
    def _invoke(self, body: Callable[..., Any], args: Any, kwargs: Any, *, is_run: bool) -> Any:
        """Acquires the lock for one call of the task, and runs `body`."""
        request, outer, is_message = self.request, current_call(self), self._is_message()
        needs_lock = is_message or self.quorlock_policy.lock_direct_calls or self._is_called_by_celery()
        lock = self._lock_for(args, kwargs) if needs_lock else None
        guard = None
        message_guard = None if is_message or outer is None else outer.message_guard
        has_ticket = is_message and _ticket_of(request) is not None
        if lock is None and not has_ticket:
            self._check_unlocked(is_message)
        else:
            is_nested = request.is_eager and lock is not None and enclosing_guard(lock) is not None
            if lock is None or has_ticket or (is_message and not is_nested):
                guard = message_guard = self._acquire_for_message(lock)
            else:
                guard = self._acquire_for_call(lock)
            if guard is None:
                return None
        if is_message:
            _started.add(request)
        call = Call(request.id, guard, message_guard, (args, kwargs) if is_run else None)
        is_job = is_message or (outer is None and batch_request(self) is not None)

        def run() -> Any:
            with SkipIfDone(request.id or self.name) if is_job else contextlib.nullcontext():
                return body(*args, **kwargs)
            return None

        if guard is None:
            with calling(self, call), explain_missing_guard(_TEST_ADVICE):
                return run()
        with guard, job_scope(guard), calling(self, call):
            result = run()
            if not is_job:
                return for_caller(result, guard, self.quorlock_policy)
            inspect_returned(result, guard, self.quorlock_policy, self.run)
            return result

    def _is_called_by_celery(self) -> bool:
        """Returns True for an item of a batch and for an error callback, which have no message."""
        return current_call(self) is None and bool(batch_request(self) or is_error_callback(self))

    def _check_unlocked(self, is_message: bool) -> None:
        """Applies `unlocked` if Celery runs a task that has neither a ticket nor a key."""
        request = self.request
        if is_message:
            # `apply()` counts as a direct call.
            if not request.is_eager or _SENT in (request.headers or {}):
                self.quorlock_policy.check_unlocked(
                    "this task has no lock: publish it with lock_and_apply(), not delay(), "
                    "or give locked_task() a key"
                )
        elif self._is_called_by_celery():
            self.quorlock_policy.check_unlocked(
                "this task has no lock: chunks(), map(), starmap() and link_error cannot pass a "
                "lock to a task. Give locked_task() a key, so that the worker acquires the lock"
            )

    def _acquire_for_call(self, lock: Lock) -> Guard | None:
        """Returns the guard for a call that has no message, or `None` to skip the call."""
        batch = batch_request(self) if current_call(self) is None else None
        if batch is None or batch.is_eager:
            return acquire_for_call(lock, self.quorlock_policy, self._delivery(self.request))
        # Requeueing a batch would repeat its completed items, so the item retries in the worker.
        policy = self.quorlock_policy.with_redelivery(_is_redelivered(batch))
        attempts, delivery = itertools.count(), self._delivery(batch)
        while True:
            try:
                return acquire_for_job(lock, policy, delivery)
            except JobRejected as rejection:
                if not rejection.requeue:
                    return None
                delivery = replace(delivery, turn=rejection.turn_number)
                delay = requeue_delay(self.quorlock_busy_delay, next(attempts), rejection.turn)
            time.sleep(worker_pause(self.quorlock_busy_delay, delay))

    def _acquire_for_message(self, lock: Lock | None) -> Guard | None:
        """Returns the guard for the current request, or `None` to skip the task.

        Raises:
            Ignore: The task was requeued, or another delivery provides its result.
        """
        request, client = self.request, self.quorlock_client
        ticket, delivery = (
            _ticket_of(request),
            replace(self._delivery(request), turn=_pop_turn(request)),
        )
        if delivery.turn is not None and (due_in := self._seconds_until(request.eta)) is not None:
            delivery = replace(delivery, ready_at=time.time() + due_in)
            if not has_quorum_queue(self.app):
                delivery = replace(delivery, turn_wait=_TURN_WAIT_SECONDS)
        requeues = requeue_count(_header(request, REQUEUES))
        # Neither a requeue nor `retry_on_worker_lost` keeps the broker's redelivery flag.
        was_resent = requeues > 0 or (request.retries and getattr(self, "retry_on_worker_lost", False))
        policy = self.quorlock_policy.after_attempts(request.retries)
        if request.is_eager:
            policy = policy.without_queue()
        else:
            policy = policy.with_redelivery(_is_redelivered(request) or bool(was_resent))
        # A retry already has its permit if it was queued while the task's key was a semaphore object.
        needs_permit = policy.limit is not None and not is_permit_ticket(ticket or "")
        while True:
            try:
                if ticket is not None and lock is not None and needs_permit:
                    return adopt_with_permit(ticket, lock, policy, delivery)
                if ticket is not None:
                    guard = adopt_ticket(client, ticket, policy, delivery, lock)
                    if lock is None or covers(guard, lock):
                        return guard
                    # The ticket was issued for other arguments.
                    guard.abandon()
                    ticket = None
                assert lock is not None
                return acquire_for_job(lock, policy, delivery)
            except JobRejected as rejection:
                if not rejection.requeue:
                    if ticket is None and not _is_redelivered(request):
                        return None
                    raise Ignore from None
                delivery = replace(delivery, turn=rejection.turn_number)
                delay = requeue_delay(self.quorlock_busy_delay, requeues, rejection.turn)
            if delivery.turn is not None:
                # The broker would deliver a second copy of a task that is delayed for longer.
                delay = min(delay, self._visibility_timeout() / 2)
            if has_quorum_queue(self.app):
                # A turn should not be late, and `busy_delay` must not be shortened.
                delay = math.ceil(delay) if delivery.turn is None else max(math.floor(delay), 1)
            requeues += 1
            changes = {FIELD: ticket, REQUEUES: requeues, TURN: delivery.turn}
            if self._requeue(delay, _headers(request, changes)):
                raise Ignore
            time.sleep(worker_pause(self.quorlock_busy_delay, delay))

    def _requeue(self, delay: float, headers: dict[str, Any]) -> bool:
        """Resends the current task without counting a retry. Returns False if the broker fails."""
        queue = source_queue(self.app, self.request) if has_quorum_queue(self.app) else None
        same: Any = self.signature_from_request(
            queue=queue, countdown=delay, retries=self.request.retries, headers=headers
        )
        try:
            same.apply_async()
        except Exception as error:
            text = "task %s could not be requeued and waits for its lock in the worker: %s"
            logger.warning(text, self.request.id, error)
            return False
        return True

    def retry(self, *args: Any, **options: Any) -> Any:
        """Retries the task, and keeps the lock for the next attempt.

        If new `args` or `kwargs` change the task's key, the next attempt acquires its own lock.
        A task with a `limit` does not keep its permit, so that other tasks can run in the meantime.
        If `exc` is an `AlreadyDoneError`, raises that error instead of retrying, and the task succeeds.
        """
        call, request = current_call(self), self.request
        guard = None if call is None else call.message_guard
        given = {**dict(zip(_RETRY_PARAMETERS, args, strict=False)), **options}
        if is_already_done(given.get("exc")):
            raise given["exc"]
        limit = self.max_retries if given.get("max_retries") is None else given["max_retries"]
        is_last = limit is not None and request.retries >= limit
        if guard is None or not guard.is_held or is_last or request.called_directly:
            return super().retry(*args, **options)
        ticket = None
        if self._keeps_key(guard, given.get("args"), given.get("kwargs")):
            has_delay = given.get("eta") or given.get("countdown") is not None
            delay = max(0.0, self._delay_of(given)) if has_delay else self.default_retry_delay
            ticket = detach_for_retry(guard, delay + self.quorlock_busy_delay)
            if ticket is None:
                ticket = _ticket_of(request)
            else:
                self._store_ticket(request, ticket)
        changes = {**(options.get("headers") or {}), FIELD: ticket, REQUEUES: None}
        return super().retry(*args, **{**options, "headers": _headers(request, changes)})

    def _keeps_key(self, guard: Guard, args: Any, kwargs: Any) -> bool:
        """Returns True if `guard` covers a retry with these arguments."""
        if self.quorlock_policy.limit is not None:
            return _ticket_of(self.request) is not None
        if args is None and kwargs is None:
            return True
        request = self.request
        try:
            lock = self._lock_for(
                request.args if args is None else args, request.kwargs if kwargs is None else kwargs
            )
        except Exception:
            # The next attempt computes the key from the final arguments, and reports any error.
            return False
        return lock is None or covers(guard, lock)


def locked_task(
    client: Client,
    *,
    key: str | Lock | Callable[..., str | Lock] | None = None,
    limit: int | None = None,
    when_held: WhenHeld | None = None,
    busy: WhenHeld | None = None,
    expired: Expired = "relock",
    unlocked: Unlocked | None = None,
    busy_delay: float = BACKOFF,
    inspect_result: bool = True,
    lock_direct_calls: bool = True,
) -> type[LockedTask]:
    """Returns a `base` for tasks that lock with `client`.

    The tasks still inherit from the task class of your Celery application.

    Args:
        client: Acquires and adopts the locks.
        key: The lock that the task acquires whenever its body runs without a ticket: a format string
            such as `"invoice:{invoice}"`, a lock or a callable, as for `Client.locked`.
        limit: The maximum number of tasks that run concurrently for each key, from 1 to 1,000. The key
            then names a semaphore instead of a mutex. A task with a ticket also needs a permit, and its
            ticket can be for any lock name. See `docs/guides/limits.md`.
        when_held: What a task does if its lock is held. `"retry"` (default) requeues the task, `"skip"`
            drops it, `"wait"` waits in the worker for up to the client's `wait`, and `"fail"` fails it.
            If you call the function directly, outside a worker, `"retry"` waits for the lock instead.
        busy: Deprecated alias of `when_held`.
        expired: What a task does if its ticket expired in the queue. `"relock"` acquires the lock
            again, `"fail"` raises `NotHeldError`, and `"skip"` drops the task.
        unlocked: What a task does if it was published without a ticket. `"lock"` acquires `key`,
            `"fail"` raises `NotHeldError`, and `"run"` runs it without a lock. Default: `"lock"`
            with a `key`, otherwise `"fail"`. Without a `key`, a direct call runs without a lock.
        busy_delay: A fixed delay in seconds for requeued tasks. By default, a task whose key is held
            returns at about the time when the key will be free for it.
        inspect_result: If true (default), unfinished work in the result, such as a future, keeps the
            lock until it finishes. See `docs/guides/return-values.md`.
        lock_direct_calls: If true (default), a direct call of the function acquires `key`, or shares
            its caller's lock. If false, a direct call runs without a lock.
    """
    check_client(client, Client)
    settings = {
        "abstract": True,
        "quorlock_client": client,
        "quorlock_policy": Policy.of(
            when_held,
            busy,
            expired,
            unlocked,
            key,
            inspect_result,
            limit,
            busy_delay,
            lock_direct_calls,
        ),
        "quorlock_busy_delay": check_delay(busy_delay),
        # Without `staticmethod`, a function in a class would become a method.
        "quorlock_key": staticmethod(key) if callable(key) else key,
    }
    return type("LockedTask", (LockedTask,), settings)


def purge_locked(app: Celery, *queues: str) -> int:
    """Empties queues like `app.control.purge()`, and releases the locks of their tasks.

    Args:
        app: The application that defines the tasks. Each task's own client releases its lock.
        *queues: The queue names. Default: all queues that the application consumes.

    Returns:
        The number of messages that were removed.
    """
    count = 0
    with app.connection_for_write() as connection:
        for name in queues or tuple(app.amqp.queues.consume_from):
            queue = app.amqp.queues[name](connection.default_channel)
            queue.declare()
            while (message := queue.get()) is not None:
                _release_unrun(app.tasks.get(message.headers.get("task")), message.headers.get(FIELD))
                message.ack()
                count += 1
    return count


def _revoked(sender: Any = None, request: Any = None, **_: object) -> None:
    """Releases the lock of a revoked or expired task that a worker has discarded."""
    _release_unrun(sender, _ticket_of(request))


def _failed(sender: Any = None, **_: object) -> None:
    """Releases the lock of a task that failed before it adopted its ticket, as in `before_start`."""
    if isinstance(sender, LockedTask) and sender.request not in _started:
        _release_unrun(sender, _ticket_of(sender.request))


signals.task_revoked.connect(_revoked)
signals.task_failure.connect(_failed)


def _release_unrun(task: Any, ticket: str | None) -> None:
    """Releases the lock of a task that will not run. On an error, lets the ticket expire."""
    if isinstance(task, LockedTask) and ticket is not None:
        with contextlib.suppress(QuorlockError):
            abandon(task.quorlock_client, ticket)


def _ticket_of(request: Any) -> str | None:
    ticket: str | None = _header(request, FIELD)
    return ticket


def _pop_turn(request: Any) -> int | None:
    """Returns the task's turn and removes it, so that a retry or a copy does not inherit it."""
    attribute = vars(request).pop(TURN, None)
    return stored_turn((request.headers or {}).pop(TURN, attribute))


def _header(request: Any, name: str) -> Any:
    """Returns a custom header, which Celery stores in `headers` or as an attribute."""
    return (request.headers or {}).get(name) or request.get(name)


def _headers(request: Any, changes: dict[str, Any]) -> dict[str, Any]:
    """Returns the headers for resending `request`. `None` removes a Quorlock header."""
    headers = {**(request.as_execution_options().get("headers") or {}), **changes}
    return {
        name: value
        for name, value in headers.items()
        if (value is not None or not name.startswith(FIELD)) and not is_dead_letter_header(name)
    }


def _is_redelivered(request: Any) -> bool:
    return bool((request.delivery_info or {}).get("redelivered"))
