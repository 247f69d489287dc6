"""Stamps and compares the messages of Celery tasks with `coalesce` or `debounce`."""

# pyright: basic
# Celery's type information is incomplete.

import functools
import time
from collections.abc import Mapping
from typing import Any

from celery.app.task import Context

from quorlock.integrations._rules._calls import allow_blocking
from quorlock.integrations._rules._jobs import FIELD, REQUEUES, STAMP
from quorlock.integrations._rules._merging import check_expiry, new_stamp
from quorlock.integrations._rules._request_hash import request_hash
from quorlock.integrations.celery._rabbitmq import (
    ConfirmingApp,
    has_quorum_queue,
    source_queue,
    without_delay,
)

# The header with the Unix time until which a worker must delay a message that its publisher has not.
DEBOUNCED_UNTIL = f"{FIELD}_debounced_until"

# The headers that Celery and the brokers set. Two of them contain the application's values.
_QUEUE_HEADERS = {
    *vars(Context),
    "lang",
    "task",
    "argsrepr",
    "kwargsrepr",
    "compression",
    "redelivered",
}
_QUEUE_HEADERS -= {"stamps", "headers"}
_BROKER_PREFIXES = (
    "x-death",
    "x-first-death-",
    "x-last-death-",
    "x-delivery-count",
    "x-acquired-count",
)


def received_hash(task: Any, request: Context) -> str | None:
    """Returns the hash of the message that a worker has received."""
    queue, key = source_queue(task.app, request), (request.delivery_info or {}).get("routing_key")
    name, headers = without_delay(key) if queue is None else queue.name, request.headers or {}
    # If a message has the header `headers`, as with Sentry, its other headers are only attributes.
    if "sentry-trace" in headers or not headers.keys() <= vars(request).keys():
        attributes = {
            attribute: value
            for attribute, value in vars(request).items()
            if isinstance(value, (str, int, list, dict)) and not attribute.startswith(("_", "headers"))
        }
        headers = attributes | headers
    return _hash(task.name, name, request.args, request.kwargs, headers)


def _hash(name: str, queue: str, args: Any, kwargs: Any, headers: Mapping[str, Any]) -> str | None:
    own = {
        header: value
        for header, value in headers.items()
        if header not in _QUEUE_HEADERS and not str(header).startswith(_BROKER_PREFIXES)
    }
    return request_hash(name, queue, args or (), kwargs or {}, own)


class StampingApp(ConfirmingApp):
    """A proxy for a locked task's application. It sees the options after every custom task class."""

    def send_task(self, *args: Any, **options: Any) -> Any:
        """Sends a task. Stamps and delays it if it is a new request that can be merged."""
        task, headers = options.get("task_type"), options.get("headers") or {}
        policy = getattr(task, "quorlock_policy", None)
        is_new = FIELD not in headers and REQUEUES not in headers and not options.get("retries")
        if policy is None or policy.debounce is None or not is_new:
            return super().send_task(*args, **options)
        options["headers"] = {name: value for name, value in headers.items() if name != STAMP}
        # A message with its own delay is never skipped.
        if options.get("countdown") or options.get("eta"):
            return super().send_task(*args, **options)
        app = self._get_current_object()
        if policy.debounce and options.get("countdown") is None:
            # Celery creates a missing queue later in this call.
            if has_quorum_queue(app) or app.conf.get("task_create_missing_queue_type") == "quorum":
                # RabbitMQ drops a delayed task until a worker has bound the task's queue for delays.
                options["headers"][DEBOUNCED_UNTIL] = time.time() + policy.debounce
            else:
                options["countdown"] = policy.debounce
            if isinstance(options.get("expires"), (int, float)):
                check_expiry(policy, "expires", options["expires"])
        # A message with a next step always runs, so it must not replace the newest request.
        if any(options.get(name) for name in ("link", "chain", "chord")):
            return super().send_task(*args, **options)
        if connection := options.pop("connection", None):
            options["producer"] = app.amqp.Producer(connection, auto_declare=False)
        with app.producer_or_acquire(options.get("producer") or options.get("publisher")) as producer:
            stamping = _StampingProducer(producer, task, args[1], args[2])
            return app.send_task(*args, **options | {"producer": stamping})


class _StampingProducer:
    """Stamps a task as it is published, after routers and signal handlers have changed the message."""

    def __init__(self, producer: Any, task: Any, args: Any, kwargs: Any) -> None:
        self._producer, self._task, self._args, self._kwargs = producer, task, args or (), kwargs or {}
        self._has_published = False

    def __getattr__(self, name: str) -> Any:
        return getattr(self._producer, name)

    def publish(self, body: Any, **options: Any) -> Any:
        task, headers = self._task, options.get("headers") or {}
        # Celery also publishes the event `task-sent` with this producer.
        if not self._has_published:
            self._has_published = True
            queue = without_delay(options.get("routing_key"))
            request = _hash(task.name, queue, self._args, self._kwargs, headers)
            key = functools.partial(task._lock_for, self._args, self._kwargs)
            with allow_blocking():
                options["headers"] = {**headers, STAMP: new_stamp(key, request, task.quorlock_policy)}
        return self._producer.publish(body, **options)
