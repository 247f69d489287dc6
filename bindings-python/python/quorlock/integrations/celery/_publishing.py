"""Prepares a Celery task for publishing, and finds its ticket afterwards."""

# pyright: basic
# Celery's type information is incomplete.

from collections.abc import Mapping
from typing import Any

from celery.result import AsyncResult

from quorlock.errors import invalid
from quorlock.integrations._rules._jobs import (
    FIELD,
)
from quorlock.integrations._rules._publishing import Outgoing, delayed_job_fields
from quorlock.integrations._rules._publishing_many import OutgoingOf
from quorlock.integrations.celery._messages import (
    delay_of,
    expires_after,
)
from quorlock.integrations.celery._tickets import store_ticket, stored_ticket
from quorlock.options import Span


def outgoing_of(task: Any, ticket_ttl: Span | None, options: dict[str, Any]) -> OutgoingOf[AsyncResult]:
    """Returns a function that prepares one task with these options."""
    if "ticket_ttl_max" in options:
        # Celery ignores unknown options.
        raise invalid("options", "cannot contain ticket_ttl_max. Pass that option to Client()")
    headers = options.pop("headers", None) or {}
    lock_for = None if task.quorlock_key is None else task._key_of_call()
    rate_for = None if task.quorlock_rate is None else task._rate_of_call()

    def prepare(_: object, args: Any, kwargs: Any) -> Outgoing[AsyncResult]:
        # Report arguments that produce no valid key or rate here, and not in the worker.
        for compute in filter(None, (lock_for, rate_for)):
            compute(args or (), kwargs or {})
        delay = delay_of(task.app, options)

        def send(ticket: str) -> AsyncResult:
            fields = {**headers, FIELD: ticket, **delayed_job_fields(ticket, ticket_ttl, delay)}
            sent: AsyncResult = task.apply_async(args, kwargs, headers=fields, **options)
            store_ticket(task, sent, ticket)
            return sent

        return send, delay, expires_after(task, options)

    return prepare


def ticket_of_sent(task: Any, sent: AsyncResult | str | Mapping[str, Any]) -> Any:
    """Returns the newest ticket of a task that was sent, given its result, ID or headers."""
    if isinstance(sent, Mapping):
        ticket = sent.get(FIELD)
    else:
        task_id: Any = getattr(sent, "id", sent)
        # After a retry, the result backend has a newer ticket than the result object.
        ticket = stored_ticket(task, task_id) or getattr(sent, FIELD, None)
    if ticket is None:
        raise invalid(
            "task",
            "has no ticket in the result backend, so its lock cannot be released. The task was "
            "sent without a lock, its result has expired, or the backend is not a key-value "
            "store. Pass the result of lock_and_apply() instead of the task ID. You can also "
            "pass the headers of the task's Celery message",
        )
    return ticket
