"""Keeps the delayed messages of a Dramatiq worker moving.

A worker holds its delayed messages in memory. After a connection error, Dramatiq drops them, and Redis
reserves them for that worker until it exits. A shutdown also drops fetched but unread messages.
"""

# pyright: basic
# Dramatiq's type information is incomplete.

import contextlib
import copy
import itertools
import sys
import threading
import time
from queue import Queue
from typing import Any
from uuid import uuid4

import dramatiq.worker
from dramatiq import Message
from dramatiq.broker import MessageProxy

from quorlock._runtime._events import logger

# The largest prefetch count that RabbitMQ accepts.
_PREFETCH_MAX = 65_535
# Redis blocks other clients while it returns a batch.
_BATCH_SIZE = 1_000
_REDIS_ID = "redis_message_id"
_THREAD_INTERNALS = (
    "broker",
    "close",
    "consumer",
    "handle_message",
    "post_process_message",
    "queue_name",
    "running",
    "work_queue",
)
_RETRY_SECONDS = 0.5
_SHUTDOWN_WAIT_SECONDS = 10.0


def raise_prefetch(worker: Any) -> None:
    """Lets the worker read a large backlog of delayed messages, unless the user has set a bound."""
    with contextlib.suppress(AttributeError, TypeError):
        default = min(worker.worker_threads * 1_000, _PREFETCH_MAX)
        if not dramatiq.worker.DELAY_QUEUE_PREFETCH and worker.delay_prefetch == default:
            worker.delay_prefetch = _PREFETCH_MAX


def watch(broker: Any, thread: Any) -> None:
    """Makes a consumer thread return its messages to Redis when it closes. Call it on that thread."""
    redis_broker = getattr(sys.modules.get("dramatiq.brokers.redis"), "RedisBroker", ())
    if (
        isinstance(broker, redis_broker)
        and isinstance(getattr(thread, "delay_queue", None), Queue)
        and all(hasattr(thread, name) for name in _THREAD_INTERNALS)
        and hasattr(broker, "broker_id")
    ):
        _current.held = _HeldMessages(broker, thread)
        thread.close = _current.held.close


def hold(message: MessageProxy) -> None:
    """Records that this thread has received a delayed message."""
    if _current.held is not None:
        _current.held.messages[id(message)] = message


def forget(message: MessageProxy) -> None:
    """Records that this thread has moved a delayed message to its queue."""
    if _current.held is not None:
        _current.held.messages.pop(id(message), None)


def return_held() -> None:
    """Returns the messages of this consumer thread, which is stopping."""
    # In an outage, `Worker.stop` can raise before it closes the consumers.
    if _current.held is not None:
        _current.held.close()


class _WorkerBroker:
    """A broker whose consumers fetch under the ID of one worker.

    Redis lists unacknowledged messages by the broker's ID, which forked workers would share.
    """

    def __init__(self, broker: Any, worker_id: str) -> None:
        self._broker = broker
        self._worker_id = worker_id

    def consume(self, *args: Any, **kwargs: Any) -> Any:
        consumer = self._broker.consume(*args, **kwargs)
        if getattr(consumer, "broker", None) is self._broker:
            consumer.broker = copy.copy(self._broker)
            consumer.broker.broker_id = self._worker_id
        return consumer

    def __getattr__(self, name: str) -> Any:
        return getattr(self._broker, name)


class _HeldMessages:
    """The messages that Redis has reserved for one consumer thread."""

    def __init__(self, broker: Any, thread: Any) -> None:
        self.messages: dict[int, MessageProxy] = {}
        self._thread = thread
        self._close = thread.close
        self._deadline: float | None = None
        # The Redis IDs of all messages that the thread has read, until they are acknowledged.
        self._read: set[str | None] = set()
        # The threads of a worker share its work queue. They need one ID, because a busy thread sends no
        # heartbeats.
        self._worker_id: str = vars(thread.work_queue).setdefault("quorlock_worker_id", str(uuid4()))
        handle, post_process = thread.handle_message, thread.post_process_message

        def record_and_handle(message: MessageProxy) -> None:
            self._read.add(message.options.get(_REDIS_ID))
            handle(message)

        def post_process_and_forget(message: MessageProxy) -> None:
            post_process(message)
            self._read.discard(message.options.get(_REDIS_ID))

        thread.broker = _WorkerBroker(broker, self._worker_id)
        thread.handle_message, thread.post_process_message = record_and_handle, post_process_and_forget

    def close(self) -> None:
        """Replaces the thread's `close`, which terminates the thread if Redis is unreachable."""
        from redis import RedisError

        thread = self._thread
        if not isinstance(unread := getattr(thread.consumer, "message_cache", None), list):
            self.messages.clear()
            self._close()
            return
        has_failed = _current.held is self and not isinstance(sys.exception(), RedisError | None)
        if has_failed:
            # The message that has caused this error would cause it again, and block all later messages.
            # Dramatiq returns only the other messages.
            with contextlib.suppress(RedisError):
                self._close()
                self.messages.clear()
        thread.delay_queue = type(thread.delay_queue)()
        for data in unread:
            with contextlib.suppress(Exception):
                message = MessageProxy(Message.decode(data))
                self.messages[id(message)] = message
        unread.clear()
        while batch := list(itertools.islice(self.messages.values(), _BATCH_SIZE)):
            try:
                # Redis ignores a message that this worker no longer has.
                thread.consumer.requeue(batch)
            except (RedisError, dramatiq.errors.BrokerError) as error:
                if self._should_retry():
                    time.sleep(_RETRY_SECONDS)
                    continue
                text = (
                    "could not return %d messages to Redis before the shutdown: %s. Dramatiq "
                    "redelivers them after its heartbeat_timeout"
                )
                logger.warning(text, len(self.messages), error)
                self.messages.clear()
            except Exception:
                logger.warning("could not return %d messages to Redis", len(batch), exc_info=True)
            for message in batch:
                self.messages.pop(id(message), None)
                self._read.discard(message.options.get(_REDIS_ID))
        self._return_unreceived(has_failed=has_failed)
        self._close()

    def _return_unreceived(self, *, has_failed: bool) -> None:
        """Returns the messages of a fetch that Redis has executed, but whose reply was lost."""
        import redis

        broker, queue = getattr(self._thread.consumer, "broker", None), self._thread.queue_name
        while broker is not None and getattr(broker, "broker_id", None) == self._worker_id:
            try:
                reserved = broker.client.smembers(
                    f"{broker.namespace}:__acks__.{self._worker_id}.{queue}"
                )
                ids = {name.decode() if isinstance(name, bytes) else name for name in reserved}
                if has_failed:
                    # A message that cannot be decoded was received, and would stop each new consumer.
                    self._read |= ids - self._read
                for batch in itertools.batched(ids - self._read, _BATCH_SIZE, strict=False):
                    broker.do_requeue(queue, *batch)
            except redis.ConnectionError, redis.TimeoutError:
                if self._thread.running:
                    time.sleep(_RETRY_SECONDS)
                    continue
            except Exception:
                logger.debug("could not check queue %s for unreceived messages", queue, exc_info=True)
            return

    def _should_retry(self) -> bool:
        if self._thread.running:
            return True
        if self._deadline is None:
            self._deadline = time.monotonic() + _SHUTDOWN_WAIT_SECONDS
        return time.monotonic() < self._deadline


class _Current(threading.local):
    held: _HeldMessages | None = None


_current = _Current()
