"""Finds the newest ticket of a Celery task, and decides whether a retry gets the next ticket."""

# pyright: basic
# Celery's type information is incomplete.

import contextlib
from typing import Any

from celery.backends.base import BaseKeyValueStoreBackend

from quorlock.guard import Guard
from quorlock.integrations._rules._jobs import FIELD
from quorlock.integrations._rules._pairs import covers, is_pair
from quorlock.once import Once


def store_ticket(task: Any, sent: Any, ticket: str) -> None:
    """Stores the ticket for `give_back`, on the result object and in the result backend."""
    # The task is sent, so an error here must not be reported as a failure to send.
    with contextlib.suppress(Exception):
        setattr(sent, FIELD, ticket)
        if isinstance(task.backend, BaseKeyValueStoreBackend):
            task.backend.set(task.backend.get_key_for_task(sent.id, f"-{FIELD}"), ticket)


def stored_ticket(task: Any, task_id: str) -> str | None:
    """Returns the newest ticket that `store_ticket` has stored in the result backend, if any."""
    if not isinstance(task.backend, BaseKeyValueStoreBackend):
        return None
    ticket = task.backend.get(task.backend.get_key_for_task(task_id, f"-{FIELD}"))
    return ticket.decode() if isinstance(ticket, bytes) else ticket


def keeps_lock(task: Any, guard: Guard, args: Any, kwargs: Any, *, has_ticket: bool) -> bool:
    """Returns True if a retry with these arguments needs the lock that `guard` can pass on."""
    request = task.request
    if task.quorlock_policy.limit is not None:
        return has_ticket
    if task.quorlock_key is None or is_pair(guard) or (args is None and kwargs is None):
        return True
    try:
        lock = task._lock_for(
            request.args if args is None else args, request.kwargs if kwargs is None else kwargs
        )
    except Exception:
        # The next attempt computes the key from the final arguments, and reports any error.
        return False
    # A run-once lock that the key did not produce identifies the job, whatever its arguments.
    return covers(guard, lock) or (guard.is_once and not isinstance(lock, Once))
