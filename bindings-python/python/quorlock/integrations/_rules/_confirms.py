"""Makes RabbitMQ confirm the messages that carry a lock or replace a delivery.

By default, Celery and Dramatiq only write a message to the socket. A memory alarm or a dropped
connection then loses the message, although its lock counts as queued or its original is acknowledged.
Other brokers reply to every write.
"""

# pyright: basic
# The type information of the queue libraries is incomplete.

import contextlib
import time
from collections.abc import Generator
from typing import Any
from weakref import WeakSet

# Limits the rate at which a task repeats while its broker rejects the retry.
_REJECTED_PAUSE_SECONDS = 1.0

# pika logs an error if confirmations are enabled twice.
_confirming: WeakSet[Any] = WeakSet()


@contextlib.contextmanager
def celery_producer(app: Any, options: dict[str, Any]) -> Generator[dict[str, Any]]:
    """Yields the `options` of `send_task` with a producer that waits for the confirmation."""
    from kombu import pools
    from kombu.connection import Connection

    # Celery ignores the producer if there is a connection. `publisher` is a deprecated alias.
    custom = None if options.get("connection") else options.get("producer") or options.get("publisher")
    given = options.get("connection") or getattr(custom, "connection", None)
    connection = given or app.pool.connection
    is_amqp = getattr(connection.get_transport_cls(), "driver_type", None) == "amqp"
    if not is_amqp or connection.transport_options.get("confirm_publish"):
        yield options
        return
    if given:
        settings = {**given.transport_options, "confirm_publish": True}
        # `clone()` fails for a pooled connection, and nothing would send a pool's heartbeats.
        parameters = {**given.info(), "transport_options": settings, "heartbeat": 0}
        confirming = Connection(**parameters)  # type: ignore[no-untyped-call]
    else:
        confirming = app.connection_for_write(transport_options={"confirm_publish": True})
    timeout = app.conf.get("broker_pool_acquire_timeout")
    with pools.producers[confirming].acquire(block=True, timeout=timeout) as pooled:
        producer = _copy_producer(custom, pooled.connection) if custom else pooled
        try:
            yield {**options, "producer": producer, "connection": None}
        except BaseException:
            # The next message would take a late confirmation of this message for its own.
            pooled.connection.collect()
            raise
        if producer.on_return:
            # Other producers will use this channel.
            producer.channel.events["basic_return"].discard(producer.on_return)


def _copy_producer(producer: Any, connection: Any) -> Any:
    """Returns a producer on `connection` with the class and the settings of `producer`."""
    # `copy.copy` would call the constructor, and would drop some attributes.
    copy = object.__new__(producer.__class__)
    vars(copy).update(vars(producer))
    copy.revive(connection)
    return copy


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
