"""Adapts Celery's sends to RabbitMQ: publisher confirms, and native delayed delivery.

With quorum queues, a delayed task passes through a chain of queues. Each dead-letters it to the next.
"""

# pyright: basic
# Celery's type information is incomplete.

from __future__ import annotations

import re
from contextvars import ContextVar
from typing import Any

from celery.local import Proxy

from quorlock.integrations._confirms import celery_producer
from quorlock.integrations._jobs import FIELD, REQUEUES

# Celery puts the delay in seconds before the routing key, as 28 binary digits.
_DELAY_PREFIXES = re.compile(r"^(?:(?:[01]\.){28})+")


def needs_confirmation(options: dict[str, Any]) -> bool:
    """Returns whether `options` send a task with a ticket, a retry or a requeued task."""
    headers = options.get("headers") or {}
    return FIELD in headers or REQUEUES in headers or bool(options.get("retries"))


class ConfirmingApp(Proxy):  # type: ignore[misc]  # Celery has no types
    """A proxy for a locked task's application, like Celery's `current_app`."""

    def send_task(self, *args: Any, **options: Any) -> Any:
        """Sends a task, and waits for RabbitMQ's confirmation if the task needs it."""
        app = self._get_current_object()
        if needs_confirmation(options):
            with celery_producer(app, options) as confirmed:
                return app.send_task(*args, **confirmed)
        return app.send_task(*args, **options)


class TaskApp:
    """The `app` of a locked task. It confirms sends inside `apply_async`, for custom task classes."""

    is_sending = ContextVar("quorlock_is_sending", default=False)

    def __init__(self, app: Any) -> None:
        self._app = app

    def __get__(self, task: object, owner: type | None = None) -> Any:
        return ConfirmingApp(lambda: self._app) if self.is_sending.get() else self._app


def has_quorum_queue(app: Any) -> bool:
    """Returns True if `app` has a quorum queue. Celery then rejects a delay below one second."""
    arguments = (queue.queue_arguments for queue in list(app.amqp.queues.values()))
    return any(each.get("x-queue-type") == "quorum" for each in arguments if each)


def is_dead_letter_header(name: str) -> bool:
    """Returns True for a header that makes RabbitMQ drop a task as a cycle if it is delayed again."""
    return name == "x-death" or name.startswith(("x-first-death-", "x-last-death-"))


def source_queue(app: Any, request: Any) -> Any:
    """Returns the queue that delivered `request`, or `None` if the queue is unknown.

    Unless it is given a queue, native delayed delivery sends a task to the task's default queue.
    """
    info: dict[str, Any] = request.delivery_info or {}
    # The default exchange routes by queue name, which Celery handles.
    if not info.get("exchange"):
        return None
    key = _DELAY_PREFIXES.sub("", info.get("routing_key") or "")
    queues = [queue for queue in list(app.amqp.queues.consume_from.values()) if queue.exchange]
    # A task that was already delayed arrives from one of Celery's own exchanges.
    queues = [queue for queue in queues if queue.exchange.name == info["exchange"]] or queues
    matching = [queue for queue in queues if queue.routing_key == key] or queues
    return matching[0] if len(matching) == 1 else None
