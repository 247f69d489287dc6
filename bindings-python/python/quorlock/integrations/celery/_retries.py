"""Passes the lock of a running Celery task to its retry."""

# pyright: basic
# Celery's type information is incomplete.

import math
from collections.abc import Callable
from typing import Any

from celery.exceptions import Retry

from quorlock.integrations._rules._acquiring import run_blocking
from quorlock.integrations._rules._attempts import OwnMessage
from quorlock.integrations._rules._confirms import requeue_if_unsent
from quorlock.integrations._rules._jobs import (
    FIELD,
    FIRST_TTL,
    REQUEUES,
    STAMP,
    Fields,
)
from quorlock.integrations.celery._eager import remember_retry
from quorlock.integrations.celery._messages import (
    Message,
    delay_of,
    headers_with,
    ticket_of,
)
from quorlock.integrations.celery._tickets import keeps_lock, store_ticket


def send_retry(
    task: Any,
    message: Message,
    retry: Callable[..., Any],
    args: tuple[Any, ...],
    options: dict[str, Any],
    given: dict[str, Any],
) -> Any:
    """Calls Celery's `retry` with the next ticket. `given` has `args` and `options` by name."""
    request = task.request

    def send(fields: Fields) -> tuple[Any, bool]:
        if fields.get(FIELD) not in (None, message.ticket):
            store_ticket(task, request, fields[FIELD])
            if request.is_eager:
                remember_retry(message.guard._client, fields[FIELD])
        changes = {**(options.get("headers") or {}), **fields, REQUEUES: None}
        if message.merging is not None and given.get("args") is given.get("kwargs") is None:
            changes[STAMP] = message.merging.stamp_for_retry(message.guard)
        try:
            with requeue_if_unsent():
                return retry(*args, **{**options, "headers": headers_with(request, changes)}), False
        except Retry as accepted:
            # Celery reports a retry that the broker has accepted by raising it.
            return accepted, True

    has_ticket, arguments = ticket_of(request) is not None, (given.get("args"), given.get("kwargs"))
    is_kept = keeps_lock(task, message.guard, *arguments, has_ticket=has_ticket)
    if not message.guard.is_held:
        sent, is_raised = send({})
    elif not is_kept:
        sent, is_raised = send({FIELD: None, FIRST_TTL: None})
    else:
        has_delay = given.get("eta") or given.get("countdown") is not None
        delay = delay_of(task.app, given) if has_delay else task.default_retry_delay
        sent, is_raised = run_blocking(message.pass_lock(delay, send))
    # An eager retry does not call `apply_async`. A retry with another key is other work.
    if is_kept and (message.ticket is not None or message.guard.is_once):
        message.own_messages.append(OwnMessage(has_ticket=False, due=0.0, record_time=math.inf))
    if is_raised:
        raise sent
    return sent
