"""Runs a Celery task's body as a message, as an item of a batch, or as a direct call."""

# pyright: basic
# Celery's type information is incomplete.

import contextlib
import functools
from collections.abc import Callable
from typing import Any
from weakref import WeakSet

from quorlock.guard import Guard
from quorlock.integrations._rules._already_done import SkipIfDone
from quorlock.integrations._rules._calls import (
    allow_blocking,
    at_rate,
    call_locked,
    enclosing_guard,
    explain_missing_guard,
)
from quorlock.integrations._rules._jobs import (
    FIELD,
    JobRejected,
)
from quorlock.integrations._rules._misplaced import warn_of_misplaced_ticket
from quorlock.integrations.celery._calls import (
    Call,
    batch_request,
    calling,
    current_call,
    is_error_callback,
)
from quorlock.integrations.celery._messages import (
    BatchItem,
    Message,
    delivery_of,
    skip_item,
    substitute_result,
    ticket_of,
)

# Marks an eager task that was sent, for example by `delay()`, and not called by `apply()`.
SENT = f"{FIELD}_sent"

_TEST_ADVICE = (
    "Publish the task with lock_and_apply(), test it with apply(args, lock_key=...), "
    "or give locked_task() a key."
)

# Requests whose body has started. Celery copies a request's attributes into headers, so the request
# itself cannot store this.
started: WeakSet[Any] = WeakSet()


@allow_blocking()
def invoke(task: Any, body: Callable[..., Any], args: Any, kwargs: Any, *, is_run: bool) -> Any:
    """Acquires the lock for one call of `task`, and runs `body`."""
    call = _Invocation(task, body, args, kwargs, is_run=is_run)
    request, lock, batch = call.request, call.lock, call.batch
    if not call.has_ticket:
        if call.is_message:
            warn_of_misplaced_ticket(task.name, f"the header {FIELD}", request.headers, args, kwargs)
        _check_unlocked(task, call.is_message)
        if lock is None:
            return call.without_lock()
    is_nested = request.is_eager and lock is not None and enclosing_guard(lock) is not None
    if call.has_ticket or (call.is_message and not is_nested):
        return call.as_message()
    if batch is not None and not batch.is_eager:
        return call.as_batch_item()
    return call.as_direct_call()


class _Invocation:
    """One call of a task's body. Each public method runs one kind of call."""

    def __init__(
        self, task: Any, body: Callable[..., Any], args: Any, kwargs: Any, *, is_run: bool
    ) -> None:
        request, outer, is_message = task.request, current_call(task), task._is_message()
        needs_lock = is_message or task.quorlock_policy.lock_direct_calls or _is_called_by_celery(task)
        has_key = needs_lock and task.quorlock_key is not None
        has_rate = needs_lock and task.quorlock_rate is not None
        self.lock: Any = task._lock_for(args, kwargs) if has_key else None
        self.rate = task._rate_of_call()(args, kwargs) if has_rate else None
        self.task, self.request, self.is_message = task, request, is_message
        self.body, self.args, self.kwargs, self.is_run = body, args, kwargs, is_run
        self.has_ticket = is_message and ticket_of(request) is not None
        self.batch: Any = batch_request(task) if outer is None else None
        self.is_job = is_message or self.batch is not None
        # A handler such as `on_failure` can call the task again. That call must not requeue the task.
        self.is_first = is_message and request not in started
        self.message = None if is_message or outer is None else outer.message
        self.if_done = SkipIfDone()

    def as_message(self) -> Any:
        """Runs a message that has a ticket or a key."""
        message = self.message = Message(self.task, self.rate if self.is_first else None)
        work = at_rate(None if self.is_first else self.rate, self._run, is_locked=True)
        return self._attempt(message, work)

    def as_batch_item(self) -> Any:
        """Runs an item of `map`, `starmap` or a chunk in a worker, under its key."""
        return self._attempt(BatchItem(self.task, self.batch, self.rate), self._run)

    def as_direct_call(self) -> Any:
        """Runs a call that has a key and cannot be requeued."""
        task, batch = self.task, self.batch
        delivery, function = delivery_of(task, self.request), task.run if self.is_job else None
        on_skip = None if batch is None else functools.partial(skip_item, task, batch)
        work = at_rate(self.rate, self._run, is_locked=True)
        result = call_locked(self.lock, task.quorlock_policy, work, delivery, function, on_skip)
        return self._checked(result)

    def without_lock(self) -> Any:
        """Runs a call that has neither a ticket nor a key. It can have a rate."""
        task, batch, rate = self.task, self.batch, self.rate
        work = functools.partial(self._run, is_locked=False)
        if rate is not None and (self.is_first or (batch is not None and not batch.is_eager)):
            attempt = Message(task, rate) if self.is_first else BatchItem(task, batch, rate)
            try:
                with explain_missing_guard(_TEST_ADVICE):
                    return self._checked(attempt.run_unlocked(work))
            except JobRejected as rejection:
                return attempt.skip(rejection)
        with explain_missing_guard(_TEST_ADVICE):
            return self._checked(at_rate(rate, work, is_locked=False)())

    def _attempt(self, attempt: Message | BatchItem, work: Callable[[], Any]) -> Any:
        lock = self.lock
        try:
            return self._checked(
                attempt.run(work, None if lock is None else lambda: lock, self.task.run)
            )
        except JobRejected as rejection:
            return attempt.skip(rejection)

    def _run(self, *, is_locked: bool = True) -> Any:
        if self.is_message:
            started.add(self.request)
        guard = Guard.current() if is_locked else None
        arguments = (self.args, self.kwargs) if self.is_run else None
        with (
            calling(self.task, Call(self.request.id, guard, self.message, arguments)),
            self.if_done if self.is_job else contextlib.nullcontext(),
        ):
            return self.body(*self.args, **self.kwargs)
        if self.is_message and self.message is not None:
            self.message.has_result = False
        return None

    def _checked(self, result: Any) -> Any:
        # The job is recorded as done even if its next step cannot run.
        if self.if_done.error is None:
            return result
        if self.batch is not None and not self.is_message:
            return skip_item(self.task, self.batch, self.if_done.error)
        return substitute_result(self.task, self.request, self.if_done.error)


def _is_called_by_celery(task: Any) -> bool:
    """Returns True for an item of a batch and for an error callback, which have no message."""
    return current_call(task) is None and bool(batch_request(task) or is_error_callback(task))


def _check_unlocked(task: Any, is_message: bool) -> None:
    """Applies `unlocked` if Celery runs a task that has no ticket."""
    request = task.request
    if is_message:
        # `apply()` counts as a direct call.
        if not request.is_eager or SENT in (request.headers or {}):
            task.quorlock_policy.check_unlocked(
                "this task has no lock: publish it with lock_and_apply(), not delay(). "
                "To postpone a running task, call self.retry()",
                "locked_task",
            )
    elif _is_called_by_celery(task):
        task.quorlock_policy.check_unlocked(
            "this task has no lock: chunks(), map(), starmap() and link_error cannot pass a "
            "lock to a task",
            "locked_task",
        )
