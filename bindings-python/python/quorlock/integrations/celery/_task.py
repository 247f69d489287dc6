"""The base class of locked tasks, which intercepts Celery's calls, sends and retries."""

# pyright: basic
# Celery's type information is incomplete.

import contextlib
import functools
import inspect
from collections.abc import Callable, Iterable, Mapping
from dataclasses import replace
from typing import Any, cast

from celery import Celery, Task, states
from celery.exceptions import Ignore
from celery.result import AsyncResult, EagerResult
from celery.utils import uuid

from quorlock._runtime._events import logger
from quorlock.client import Client
from quorlock.errors import AlreadyDoneError, invalid
from quorlock.integrations._rules._acquiring import abandon
from quorlock.integrations._rules._jobs import (
    FIELD,
    Policy,
)
from quorlock.integrations._rules._keys import Key, KeyOfCall, key_of
from quorlock.integrations._rules._merging import check_expiry
from quorlock.integrations._rules._publishing import publish
from quorlock.integrations._rules._publishing_many import (
    Row,
    publish_many,
    reject_row_options,
    with_arguments,
)
from quorlock.integrations._rules._rates import RateOfCall, rate_of
from quorlock.integrations.celery._arguments import explain_misplaced
from quorlock.integrations.celery._calls import (
    calling,
    class_run,
    current_call,
    inherit_app_task_class,
    intercepted,
    without_wrappers,
)
from quorlock.integrations.celery._delayed import RestoreDelayed
from quorlock.integrations.celery._eager import releasing_unrun_retries, unwrap_skip
from quorlock.integrations.celery._merging import StampingApp
from quorlock.integrations.celery._messages import (
    Message,
    NotRun,
)
from quorlock.integrations.celery._models import with_models
from quorlock.integrations.celery._publishing import outgoing_of, ticket_of_sent
from quorlock.integrations.celery._rabbitmq import (
    TaskApp,
    needs_confirmation,
)
from quorlock.integrations.celery._retries import send_retry
from quorlock.integrations.celery._running import SENT, invoke, started
from quorlock.once import Once
from quorlock.options import Span
from quorlock.publish_result import PublishResult
from quorlock.rate import Rate

_APPLY_PARAMETERS = ("args", "kwargs", "link", "link_error", "task_id", "retries", "throw")

_RETRY_PARAMETERS = ("args", "kwargs", "exc", "throw", "eta", "countdown", "max_retries")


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
    quorlock_rate: Any = None

    def __new__(cls, *args: Any, **_kwargs: Any) -> LockedTask:  # noqa: PYI034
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
        """Validates the key and the rate when the task is defined."""
        super().on_bound(app)
        cast("Any", app).steps["consumer"].add(RestoreDelayed)
        if super().apply_async is not Task.apply_async:
            cls.app = cast("Any", TaskApp(app))
        # Celery stores unknown options of `app.task()` as attributes, so this may be the user's own.
        policy, own = cls.quorlock_policy, vars(cls)
        unset = {"limit": policy.limit, "coalesce": policy.debounce, "debounce": policy.debounce}
        for option, value in unset.items():
            if (
                cls.quorlock_key is not None
                and value is None
                and isinstance(own.get(option), (int, float))
            ):
                text = "task %s: %s has no effect in app.task(). Pass it to locked_task() instead"
                logger.warning(text, cls.name, option)
        if isinstance(cls.expires, (int, float)):
            check_expiry(policy, "expires", cls.expires)
        if cls.quorlock_key is not None and cls.run is not Task.run:
            key_of(cls.quorlock_client, cls.quorlock_key, without_wrappers(cls.__new__(cls).run))
        if isinstance(vars(cls).get("rate"), Rate) and cls.quorlock_rate is None:
            raise invalid("rate", "has no effect in app.task(). Pass it to locked_task() instead")
        if cls.quorlock_rate is not None and cls.run is not Task.run:
            cls.__new__(cls)._rate_of_call()

    def _lock_for(self, args: Any, kwargs: Any) -> Key:
        """Returns the lock that the task's key produces for these arguments."""
        return self._key_of_call()(args, kwargs)

    def _key_of_call(self) -> KeyOfCall:
        run, limit = without_wrappers(self.run), self.quorlock_policy.limit
        return with_models(key_of(self.quorlock_client, self.quorlock_key, run, limit), run)

    def _rate_of_call(self) -> RateOfCall:
        run = without_wrappers(self.run)
        return with_models(rate_of(self.quorlock_client, self.quorlock_rate, run), run)

    def lock_and_apply(
        self,
        key: str | Once,
        args: tuple[Any, ...] = (),
        kwargs: dict[str, Any] | None = None,
        *,
        ticket_ttl: Span | None = None,
        **options: Any,
    ) -> AsyncResult | None:
        """Acquires the lock `key` and sends the task with its ticket.

        Args:
            key: A run-once lock from `Client.once`, or the name of a mutex. If the `key` of
                `locked_task` produces another lock, the task holds both while it runs.
            args: The task's positional arguments.
            kwargs: The task's keyword arguments.
            ticket_ttl: How long the lock stays held while the task is queued, in seconds. Default: ten
                minutes, doubled after each expiry. The task's delay is added to this time, up to 24 h
                in total. If the task's `expires` is earlier, the lock expires then.
            **options: Passed to `apply_async`.

        Returns:
            The task's result, or `None` if the lock is held or the run-once job is done.

        Raises:
            LockTimeoutError: Another publisher was still sending this task after the client's `wait`.
            QuorumUnavailableError: Too few nodes responded. The task was not sent.
        """
        with explain_misplaced(key, args, kwargs):
            job = outgoing_of(self, ticket_ttl, options)(key, args, kwargs)
            return publish(self.quorlock_client, key, ticket_ttl, *job)

    def lock_and_apply_many(
        self,
        jobs: Iterable[Row[Once]],
        *,
        ticket_ttl: Span | None = None,
        threads: int = 1,
        **options: Any,
    ) -> list[PublishResult[AsyncResult]]:
        """Sends many tasks like `lock_and_apply`, and returns a result for each row, in order.

        Args:
            jobs: Rows of `(key, args)` or `(key, args, kwargs)`.
            ticket_ttl: See `lock_and_apply`.
            threads: See `Client.publish_many`. Eager mode, `producer` and `connection` use one thread.
            **options: Passed to `apply_async` for every task. `task_id` is not allowed.

        Raises:
            PublishError: At least one row failed. The error's `results` has a result for each row.
        """
        reject_row_options(options, "task_id", "args", "kwargs")
        is_shared = options.get("producer") is not None or options.get("connection") is not None
        return publish_many(
            self.quorlock_client,
            jobs,
            ticket_ttl,
            with_arguments(outgoing_of(self, ticket_ttl, options)),
            1 if is_shared else threads,
            is_inline=self.app.conf.task_always_eager,
        )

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
        ticket = ticket_of_sent(self, task)
        return abandon(self.quorlock_client, ticket, is_given_back=True)

    def apply_async(self, *args: Any, **options: Any) -> Any:
        """Sends the task, like Celery's `apply_async`.

        With `task_always_eager`, the task fails in the same cases as it would in a worker. A task with
        a ticket, a retry and a requeued task wait for RabbitMQ's confirmation.
        """
        if self.app.conf.task_always_eager:
            options["headers"] = {**(options.get("headers") or {}), SENT: True}
            return super().apply_async(*args, **options)
        call = current_call(self)
        given = {**dict(zip(("args", "kwargs", "task_id"), args, strict=False)), **options}
        if call is None or call.message is None or given.get("task_id") != call.request_id:
            return self._quorlock_send(args, options)
        send_unchanged = functools.partial(self._quorlock_send, args, dict(options))
        own, added = call.message.prepare_own_message(given, send_unchanged)
        if added:
            options["headers"] = {**(options.get("headers") or {}), **added}
        sent = self._quorlock_send(args, options)
        call.message.own_messages.append(own)
        return sent

    def _quorlock_send(self, args: tuple[Any, ...], options: dict[str, Any]) -> Any:
        previous = TaskApp.is_sending.set(needs_confirmation(options))
        try:
            return super().apply_async(*args, **options)
        finally:
            TaskApp.is_sending.reset(previous)

    @classmethod
    def _get_app(cls) -> Any:
        # Celery's own `apply_async` sends through this application, after every other task class. Such
        # a class can store its options and send later, so the options cannot contain a pooled producer.
        return StampingApp(super()._get_app)

    def apply(self, *args: Any, lock_key: str | Once | None = None, **options: Any) -> Any:
        """Runs the task in this process, like Celery's `apply`.

        Args:
            *args: Passed to Celery's `apply`.
            lock_key: The lock to pass to a task that is normally sent with `lock_and_apply`. If it is
                a run-once job that is done, the task does not run and its result is `None`.
            **options: Passed to Celery's `apply`.

        Raises:
            LockTimeoutError: `lock_key` was held for longer than the client's `wait`.
        """
        run = functools.partial(super().apply, *args, **options)
        throw = dict(zip(_APPLY_PARAMETERS, args, strict=False), **options).get("throw")
        propagates = self.app.conf.task_eager_propagates if throw is None else throw

        def apply(**changes: Any) -> Any:
            with releasing_unrun_retries():
                return unwrap_skip(run(**changes), propagates=propagates)

        if lock_key is None:
            return apply()
        if isinstance(lock_key, Once):
            guard = lock_key.begin()
        else:
            guard = self.quorlock_client.mutex(lock_key).acquire()
        if guard is None:
            return EagerResult(options.get("task_id") or uuid(), None, states.SUCCESS)
        headers = options.get("headers") or {}
        return guard.publish(lambda ticket: apply(headers={**headers, FIELD: ticket.encode()}))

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
        with contextlib.suppress(NotRun):
            return invoke(self, call, args, kwargs, is_run=False)
        # Celery formats each frame of this traceback twice, which would be most of a requeue's cost.
        raise Ignore

    def _run_locked(self, run: Callable[..., Any], args: Any, kwargs: Any) -> Any:
        """Calls `run`, and acquires the lock unless an outer layer of this call holds it."""
        outer = current_call(self)
        if outer is None or not outer.continues_with(args, kwargs):
            return invoke(self, run, args, kwargs, is_run=True)
        with calling(self, replace(outer, arguments=(args, kwargs))):
            return run(*args, **kwargs)

    def _is_message(self) -> bool:
        """Returns True if this call runs the current request, and False for a direct call."""
        request, outer = self.request, current_call(self)
        if request.called_directly or (outer is not None and outer.request_id == request.id):
            return False
        # Handlers such as `on_failure` can call the task again. Without a key, only the ticket can
        # protect such a call.
        return request not in started or self.quorlock_key is None

    def retry(self, *args: Any, **options: Any) -> Any:
        """Retries the task, and keeps the lock for the next attempt.

        If new `args` or `kwargs` change the task's key, the next attempt acquires its own lock.
        That attempt has no ticket, so it fails with `unlocked="fail"`.
        A permit, a key in addition to the ticket's lock, and a key with `release_key_on_retry` are
        released until the next attempt.
        If `exc` is an `AlreadyDoneError`, raises that error instead of retrying.
        """
        call, request = current_call(self), self.request
        message: Message | None = None if call is None else call.message
        given = {**dict(zip(_RETRY_PARAMETERS, args, strict=False)), **options}
        if isinstance(given.get("exc"), AlreadyDoneError):
            raise given["exc"]
        limit = self.max_retries if given.get("max_retries") is None else given["max_retries"]
        is_last = limit is not None and request.retries >= limit
        if message is None or is_last or request.called_directly:
            return super().retry(*args, **options)
        return send_retry(self, message, super().retry, args, options, given)

    def replace(self, sig: Any) -> Any:
        """Replaces the task, like Celery's `replace`. The task is done once the replacement is sent.

        If the replacement has the same run-once key, the replacement completes that key instead.
        """
        try:
            return super().replace(sig)
        except Ignore as ending:
            if (call := current_call(self)) is not None and call.message is not None:
                call.message.replaced(sig, ending)
            raise
