"""Adapts Celery's sends to RabbitMQ: publisher confirms, and native delayed delivery.

With quorum queues, a delayed task passes through a chain of queues. Each dead-letters it to the next.
"""

# pyright: basic
# Celery's type information is incomplete.

import re
import time
from contextvars import ContextVar
from typing import Any
from weakref import WeakSet

from celery.local import Proxy

from quorlock._runtime._events import logger
from quorlock.integrations._rules._confirms import celery_producer
from quorlock.integrations._rules._jobs import FIELD, REQUEUES

# Celery puts the delay in seconds before the routing key, as 28 binary digits.
_DELAY_PREFIXES = re.compile(r"^(?:(?:[01]\.){28})+")

# A shorter wait blocks little, and can result from a difference between two clocks.
_BLOCKING_SECONDS = 1.0

_warned_consumers: WeakSet[Any] = WeakSet()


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


def without_delay(routing_key: str | None) -> str:
    """Returns a routing key without the prefix of native delayed delivery."""
    return _DELAY_PREFIXES.sub("", routing_key or "")


def source_queue(app: Any, request: Any) -> Any:
    """Returns the queue that delivered `request`, or `None` if the queue is unknown.

    Unless it is given a queue, native delayed delivery sends a task to the task's default queue.
    """
    info: dict[str, Any] = request.delivery_info or {}
    # The default exchange routes by queue name, which Celery handles.
    if not info.get("exchange"):
        return None
    key = without_delay(info.get("routing_key"))
    queues = [queue for queue in list(app.amqp.queues.consume_from.values()) if queue.exchange]
    # A task that was already delayed arrives from one of Celery's own exchanges.
    queues = [queue for queue in queues if queue.exchange.name == info["exchange"]] or queues
    matching = [queue for queue in queues if queue.routing_key == key] or queues
    return matching[0] if len(matching) == 1 else None


def warn_if_blocking(consumer: Any, request: Any) -> None:
    """Logs one warning per worker if `request` waits in a prefetch slot that Celery cannot replace.

    The settings alone do not show this, because any call can send a task to any queue.
    """
    if request.eta is None or consumer in _warned_consumers:
        return
    is_early = request.eta.timestamp() - time.time() > _BLOCKING_SECONDS
    was_delayed_by_broker = _DELAY_PREFIXES.match(request.delivery_info.get("routing_key") or "")
    if is_early and not was_delayed_by_broker and _has_fixed_prefetch(consumer):
        _warned_consumers.add(consumer)
        text = (
            "task %s waits for its delay in one of this worker's %d prefetch slots, and Celery cannot "
            "add slots on this RabbitMQ. When retries and requeued tasks fill all slots, no other task "
            "of their queue runs. Use quorum queues with topic exchanges in workers and publishers. "
            "See the section RabbitMQ in Quorlock's Celery guide"
        )
        logger.warning(text, request.name, consumer.initial_prefetch_count)


def _has_fixed_prefetch(consumer: Any) -> bool:
    """Returns True if RabbitMQ ignores the slot that Celery adds for each delayed task."""
    connection = consumer.connection
    # A prefetch count of 0 is unlimited.
    if connection.transport.driver_type != "amqp" or not consumer.initial_prefetch_count:
        return False
    # Only a global prefetch count can change for a running consumer. Older versions of Celery do not
    # store their choice. With a quorum queue and a direct exchange, they log their own warning.
    is_global = getattr(consumer, "qos_global", not connection.qos_semantics_matches_spec)
    return not is_global and connection.connection.server_properties.get("product") == "RabbitMQ"
