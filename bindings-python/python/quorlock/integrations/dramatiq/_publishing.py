"""Sends Dramatiq messages with their locks, and releases the locks of removed messages."""

# pyright: basic
# Dramatiq's type information is incomplete.

import gc
from collections.abc import Iterable
from typing import Any

import dramatiq
from dramatiq import Broker, Message
from dramatiq.broker import MessageProxy
from dramatiq.common import dq_name
from dramatiq.middleware import AgeLimit

from quorlock.client import Client
from quorlock.errors import invalid
from quorlock.integrations._rules._acquiring import abandon, release_discarded, run_blocking
from quorlock.integrations._rules._jobs import (
    FIELD,
)
from quorlock.integrations._rules._publishing import Outgoing, delayed_job_fields, publish
from quorlock.integrations._rules._publishing_many import publish_many
from quorlock.integrations.dramatiq._actors import actor_key
from quorlock.integrations.dramatiq._messages import (
    has_middleware,
    option_seconds,
)
from quorlock.integrations.dramatiq._middleware import QuorlockMiddleware, actor_rate, brokers
from quorlock.once import Once
from quorlock.options import Span
from quorlock.publish_result import PublishResult


def send_locked(
    client: Client,
    key: str | Once,
    message: Message[Any],
    *,
    ticket_ttl: Span | None = None,
    delay: int | None = None,
    broker: Broker | None = None,
) -> Message[Any] | None:
    """Acquires the lock `key` and sends `message` with its ticket.

    Args:
        client: Acquires the lock.
        key: A run-once lock from `Client.once`, or the name of a mutex. If the actor's `lock_key`
            produces another lock, the message holds both while it runs.
        message: The result of `actor.message(...)`.
        ticket_ttl: How long the lock stays held while the message is queued, in seconds. Default: ten
            minutes, doubled after each expiry.
            `delay` is added to this time, up to 24 h in total. If the message reaches its `max_age`
            earlier, the lock expires then.
        delay: Milliseconds before the message may run, as for `broker.enqueue`.
        broker: The broker to send to. Default: the actor's broker, or else Dramatiq's global broker.

    Returns:
        The enqueued message, or `None` if the lock is held or the run-once job is done.

    Raises:
        InvalidArgumentError: The broker has no `QuorlockMiddleware`, or several brokers have an actor
            of this name.
        LockTimeoutError: Another publisher was still sending this message after the client's `wait`.
        QuorumUnavailableError: Too few nodes responded. The message was not sent.
    """
    return publish(client, key, ticket_ttl, *_outgoing(client, message, ticket_ttl, delay, broker))


def send_locked_many(
    client: Client,
    jobs: Iterable[tuple[str | Once, Message[Any]]],
    *,
    ticket_ttl: Span | None = None,
    delay: int | None = None,
    broker: Broker | None = None,
    threads: int = 1,
) -> list[PublishResult[Message[Any]]]:
    """Sends many `(key, message)` rows like `send_locked`, and returns a result for each row, in order.

    See `Client.publish_many` for `threads`, and `send_locked` for the other arguments.

    Raises:
        PublishError: At least one row failed. The error's `results` has a result for each row.
    """

    def prepare(row: Any) -> Outgoing[Message[Any]]:
        if len(row) != 2 or not isinstance(row[1], Message):
            raise invalid("jobs", "each row must be (lock, message), such as (lock, actor.message(42))")
        return _outgoing(client, row[1], ticket_ttl, delay, broker)

    return publish_many(client, jobs, ticket_ttl, prepare, threads)


def _outgoing(
    client: Client,
    message: Message[Any],
    ticket_ttl: Span | None,
    delay: int | None,
    broker: Broker | None,
) -> Outgoing[Message[Any]]:
    """Prepares one message with these options."""
    target = broker or _broker_of(message)
    if not has_middleware(target, QuorlockMiddleware):
        raise invalid(
            "broker",
            "has no QuorlockMiddleware, so no worker would adopt the lock. "
            "Call broker.add_middleware(QuorlockMiddleware(client), after=Retries)",
        )
    actor = target.actors.get(message.actor_name)
    # Report arguments that produce no valid key or rate here, and not in the worker.
    for compute in filter(None, (actor_key(client, actor), actor_rate(client, actor))):
        compute(message.args, message.kwargs)

    def send(ticket: str) -> Message[Any]:
        fields = {FIELD: ticket, **delayed_job_fields(ticket, ticket_ttl, (delay or 0) / 1000)}
        return target.enqueue(message.copy(options=fields), delay=delay)

    return send, (delay or 0) / 1000, option_seconds("max_age", AgeLimit, target, message)


def give_back(client: Client, message: Message[Any] | MessageProxy | bytes) -> bool:
    """Releases the lock of a message that will not run, such as a flushed one. Works in any process.

    A running message keeps its lock. If a worker processes the message anyway, it acquires the lock
    again.

    Args:
        client: A client with the same nodes and settings as the publisher's.
        message: The result of `send_locked`, or the encoded message from the queue.

    Returns:
        `True` if the lock was released. `False` if the message is running or complete, or its
        ticket has expired.

    Raises:
        InvalidArgumentError: The message was sent without a lock.
        QuorumUnavailableError: Too few nodes responded.
    """
    decoded = Message.decode(message) if isinstance(message, bytes) else message
    ticket = decoded.options.get(FIELD)
    if ticket is None:
        raise invalid(
            "message", "has no ticket: it was sent without a lock, so there is no lock to release"
        )
    return abandon(client, ticket, is_given_back=True)


def flush_locked(client: Client, broker: Broker, queue_name: str) -> int:
    """Empties a queue like `broker.flush()`, and releases the locks of its messages.

    Returns:
        The number of messages that were removed.
    """
    count = 0
    for name in (queue_name, dq_name(queue_name)):
        consumer = broker.consume(name, timeout=100)
        try:
            while (message := next(consumer)) is not None:
                run_blocking(release_discarded(client, message.options))
                consumer.ack(message)
                count += 1
        finally:
            consumer.close()
    return count


def _broker_of(message: Message[Any]) -> Broker:
    """Returns the broker of the message's actor."""

    def candidates() -> list[Broker]:
        return [broker for broker in list(brokers) if message.actor_name in broker.actors]

    found = candidates()
    if len(found) == 1:
        return found[0]
    default = dramatiq.get_broker()
    if not found or default in found:
        return default
    # Some brokers may be uncollected garbage, for example from earlier tests.
    del found
    gc.collect()
    found = candidates()
    if len(found) > 1:
        raise invalid("broker", f"is required: several brokers have an actor {message.actor_name!r}")
    return found[0]
