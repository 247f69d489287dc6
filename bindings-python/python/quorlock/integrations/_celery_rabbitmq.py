"""Adapts Celery's sends to RabbitMQ: publisher confirms, and native delayed delivery.

With quorum queues, a delayed task passes through a chain of queues. Each dead-letters it to the next.
"""

# pyright: basic
# Celery's type information is incomplete.

from __future__ import annotations

import re
import weakref
from typing import Any

from celery.local import Proxy

from quorlock.integrations._confirms import celery_producer, confirming_connection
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
        if isinstance(producer := options.get("producer"), _LazyProducer):
            options["producer"] = producer.replaced["producer"]
            options["connection"] = options.get("connection") or producer.replaced["connection"]
        if needs_confirmation(options):
            with celery_producer(app, options) as confirmed:
                return app.send_task(*args, **confirmed)
        return app.send_task(*args, **options)


def with_lazy_producer(app: Any, options: dict[str, Any]) -> dict[str, Any]:
    """Returns `options` with which a direct call of `app.send_task` waits for the confirmation."""
    if not needs_confirmation(options) or (connection := confirming_connection(app, options)) is None:
        return options
    changed = {**options, "producer": _LazyProducer(app, options, connection)}
    changed.pop("connection", None)
    return changed


class _LazyProducer(dict[str, Any]):
    """A producer that uses the confirming pool only during `publish`, so a task class can send later.

    JSON and pickle store it as an empty dict, which `send_task` treats as no producer.
    """

    def __init__(self, app: Any, options: dict[str, Any], connection: Any) -> None:
        super().__init__()
        self._app = app
        self.replaced = {name: options.get(name) for name in ("producer", "publisher", "connection")}
        # This producer connects only if its channel is used, as by the RPC result backend.
        self._unpooled = app.amqp.Producer(connection, auto_declare=False)
        weakref.finalize(self, connection.release)

    def publish(self, *args: Any, **options: Any) -> Any:
        """Publishes a message, and waits for RabbitMQ's confirmation."""
        with celery_producer(self._app, self.replaced) as confirmed:
            return confirmed["producer"].publish(*args, **options)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._unpooled, name)

    def __bool__(self) -> bool:
        return True

    def __deepcopy__(self, memo: object) -> _LazyProducer:
        return self

    def __reduce__(self) -> tuple[Any, ...]:
        return dict, ()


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
