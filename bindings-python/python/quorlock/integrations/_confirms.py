"""Makes RabbitMQ confirm the messages that carry a lock or replace a delivery.

By default, Celery and Dramatiq only write a message to the socket. A memory alarm or a dropped
connection then loses the message, although its lock counts as queued or its original is acknowledged.
Other brokers reply to every write.
"""

# pyright: basic
# The type information of the queue libraries is incomplete.

from __future__ import annotations

import contextlib
import time
from typing import TYPE_CHECKING, Any
from weakref import WeakSet

if TYPE_CHECKING:
    from collections.abc import Generator

# Limits the rate at which a task repeats while its broker rejects the retry.
_REJECTED_PAUSE_SECONDS = 1.0

# pika logs an error if confirmations are enabled twice.
_confirming: WeakSet[Any] = WeakSet()


@contextlib.contextmanager
def celery_producer(app: Any, options: dict[str, Any]) -> Generator[dict[str, Any]]:
    """Yields the `options` of `apply_async` with a producer that waits for the confirmation."""
    from kombu import pools
    from kombu.connection import Connection

    given = options.get("connection") or getattr(options.get("producer"), "connection", None)
    connection = given or app.pool.connection
    is_amqp = getattr(connection.get_transport_cls(), "driver_type", None) == "amqp"
    if not is_amqp or connection.transport_options.get("confirm_publish"):
        yield options
        return
    if given:
        settings = {**given.transport_options, "confirm_publish": True}
        # `clone()` fails for a pooled connection, and nothing would send a pool's heartbeats.
        options = {**given.info(), "transport_options": settings, "heartbeat": 0}
        confirming = Connection(**options)  # type: ignore[no-untyped-call]
    else:
        confirming = app.connection_for_write(transport_options={"confirm_publish": True})
    timeout = app.conf.get("broker_pool_acquire_timeout")
    with pools.producers[confirming].acquire(block=True, timeout=timeout) as producer:
        try:
            yield {**options, "producer": producer, "connection": None}
        except BaseException:
            # The next message would take a late confirmation of this message for its own.
            producer.connection.collect()
            raise


@contextlib.contextmanager
def requeue_if_unsent() -> Generator[None]:
    """Returns a Celery task to its queue if the broker did not accept its retry.

    Celery would discard the task. Without `acks_late`, the task is already acknowledged.
    """
    from amqp.exceptions import MessageNacked  # type: ignore[import-untyped]
    from celery.exceptions import Reject
    from kombu.exceptions import OperationalError

    try:
        yield
    except Reject as rejection:
        # Any other cause, such as arguments that cannot be serialized, would repeat forever.
        if not isinstance(rejection.reason, (OperationalError, MessageNacked)):
            raise
        time.sleep(_REJECTED_PAUSE_SECONDS)
        raise Reject(rejection.reason, requeue=True) from rejection


def confirm_pika_channel(broker: Any) -> None:
    """Enables confirmations on this thread's channel, if `broker` is Dramatiq's RabbitMQ broker."""
    if getattr(broker, "confirm_delivery", None) is not False:
        return
    for is_last in (False, True):
        try:
            channel = broker.channel
            if channel not in _confirming:
                channel.confirm_delivery()
                _confirming.add(channel)
        except Exception as error:
            del broker.connection
            if is_last:
                raise _not_sent(error) from error
        else:
            return


def _not_sent(cause: Exception) -> Exception:
    """Returns Dramatiq's usual error, as a `MiddlewareError`. After any other, Dramatiq would send."""
    from dramatiq import ConnectionClosed
    from dramatiq.middleware import MiddlewareError

    error: Exception = type("NotSentError", (ConnectionClosed, MiddlewareError), {})(cause)
    return error
