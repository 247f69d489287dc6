"""Returns a worker's waiting locked tasks to their queue after an outage of a Redis broker.

Celery drops those tasks, which can be a whole backlog, and Redis keeps them until the visibility
timeout. A task is either passed to the pool or restored, and never both.
"""

# pyright: basic
# Celery's type information is incomplete.

import contextlib
import threading
import time
import weakref
from collections import deque
from dataclasses import dataclass, field
from typing import Any

from celery import bootsteps

from quorlock._runtime._events import logger

# The attribute of a Kombu message that holds its `_Delivery`.
_DELIVERY = "quorlock_delivery"
_QOS_INTERNALS = (
    "_delivered",
    "_dirty",
    "_remove_from_indices",
    "ack",
    "append",
    "restore_by_tag",
    "restore_unacked",
    "unacked_index_key",
)
_RETRY_SECONDS = 0.5
_SHUTDOWN_WAIT_SECONDS = 10.0


@dataclass(slots=True)
class _Delivery:
    """One delivery of a locked task to this worker."""

    tag: str
    # Redis stores the time of a tag's latest delivery. A time outside this range is another delivery.
    earliest: float
    latest: float
    is_watched: bool = False
    # Acquired by the pool or by the restore, whichever is first, and never released.
    claim: threading.Lock = field(default_factory=threading.Lock)


def watch(request: Any) -> None:
    """Makes a received task restorable until it is passed to the pool."""
    delivery: _Delivery | None = getattr(request.message, _DELIVERY, None)
    # A custom strategy can run a task without `execute_using_pool`.
    if delivery is None or request.task.Strategy != "celery.worker.strategy:default":
        return
    execute, reference, claim = type(request).execute_using_pool, weakref.ref(request), delivery.claim

    def execute_unless_restored(*args: Any, **kwargs: Any) -> Any:
        return execute(reference(), *args, **kwargs) if claim.acquire(blocking=False) else None

    request.execute_using_pool = execute_unless_restored
    delivery.is_watched = True


class RestoreDelayed(bootsteps.StartStopStep):  # type: ignore[misc]  # Celery has no types
    """A step of the worker's consumer. Celery stops and starts each step when it reconnects."""

    requires = ("celery.worker.consumer.tasks:Tasks",)

    def __init__(self, parent: Any, **options: Any) -> None:
        super().__init__(parent, **options)
        # Kombu's record of the current connection's unacknowledged messages.
        self._qos: Any = None
        self._dropped: list[_Delivery] = []
        # Messages that were removed from their queue, but not yet stored as unacknowledged.
        self._unstored: list[Any] = []
        # Tasks whose acknowledgement has failed. Redis would redeliver them.
        self._finished: deque[_Delivery] = deque()

    def start(self, parent: Any) -> None:
        """Restores the tasks of earlier connections, before the worker consumes again."""
        qos = getattr(getattr(getattr(parent, "task_consumer", None), "channel", None), "qos", None)
        if not all(hasattr(qos, name) for name in _QOS_INTERNALS):
            return
        self._qos = qos
        self._track(parent, qos)
        try:
            self._restore(qos)
        except parent.connection_errors:
            # Celery reconnects, and starts this step again.
            raise
        except Exception as error:
            self._warn(error)

    def stop(self, parent: Any) -> None:
        """Takes the waiting tasks from Kombu, so that only this step restores them."""
        qos, self._qos = self._qos, None
        for delivery in _waiting(qos):
            if delivery.claim.acquire(blocking=False):
                qos._delivered.pop(delivery.tag, None)
                self._dropped.append(delivery)

    def shutdown(self, parent: Any) -> None:
        """Restores the tasks of a worker that exits. Waits briefly if Redis is unreachable."""
        self.stop(parent)
        deadline = time.monotonic() + _SHUTDOWN_WAIT_SECONDS
        while self._dropped or self._unstored or self._finished:
            try:
                # Without `max_retries`, Kombu would try to connect indefinitely.
                with parent.app.connection_for_read() as connection:
                    self._restore(connection.ensure_connection(max_retries=0).default_channel.qos)
            except Exception as error:
                if time.monotonic() >= deadline:
                    self._warn(error)
                    return
                time.sleep(_RETRY_SECONDS)

    def _track(self, parent: Any, qos: Any) -> None:
        """Wraps the methods with which Kombu stores, acknowledges and restores messages."""
        append, ack, restore_unacked = qos.append, qos.ack, qos.restore_unacked

        def append_and_track(message: Any, *args: Any, **kwargs: Any) -> None:
            if not _is_locked(parent.app, message):
                append(message, *args, **kwargs)
                return
            earliest = time.time()
            try:
                append(message, *args, **kwargs)
            except Exception:
                # A channel that is closing can also raise an error other than a connection error.
                self._unstored.append(message)
                raise
            with contextlib.suppress(AttributeError):
                setattr(message, _DELIVERY, _Delivery(message.delivery_tag, earliest, time.time()))

        def ack_or_defer(delivery_tag: str) -> None:
            delivery = getattr(qos._delivered.get(delivery_tag), _DELIVERY, None)
            if delivery is not None and getattr(qos.channel, "closed", False):
                self._finished.append(delivery)
                with contextlib.suppress(Exception):
                    self._acknowledge(self._qos)
                return
            try:
                ack(delivery_tag)
            except parent.connection_errors:
                if delivery is not None:
                    # A revoked task is acknowledged without reaching the pool.
                    delivery.claim.acquire(blocking=False)
                    self._finished.append(delivery)
                raise

        def restore_or_continue(*args: Any, **kwargs: Any) -> Any:
            try:
                return restore_unacked(*args, **kwargs)
            except AttributeError:
                # Kombu 5.7 raises this error in an outage, which terminates the worker.
                has_work = self._dropped or self._unstored or self._finished or _waiting(qos)
                if not has_work or _would_repeat_plain_tasks(parent):
                    raise
                return None

        qos.append, qos.ack, qos.restore_unacked = append_and_track, ack_or_defer, restore_or_continue

    def _restore(self, qos: Any) -> None:
        """Returns the dropped tasks to their queues. Can be repeated after an error."""
        self._acknowledge(qos)
        while self._unstored:
            message, earliest = self._unstored[-1], time.time()
            type(qos).append(qos, message, message.delivery_tag)
            qos._delivered.pop(message.delivery_tag, None)
            self._dropped.append(_Delivery(message.delivery_tag, earliest, time.time()))
            self._unstored.pop()
        # Each task goes to the front of its queue, so start with the last task.
        while self._dropped:
            if _is_latest(qos, self._dropped[-1]):
                qos.restore_by_tag(self._dropped[-1].tag)
            self._dropped.pop()

    def _acknowledge(self, qos: Any) -> None:
        while qos is not None and self._finished:
            delivery = self._finished.popleft()
            try:
                if _is_latest(qos, delivery):
                    qos._remove_from_indices(delivery.tag).execute()
            except Exception:
                self._finished.append(delivery)
                raise

    def _warn(self, error: Exception) -> None:
        text = (
            "could not return %d waiting tasks to Redis: %s. Celery redelivers them after its "
            "visibility_timeout"
        )
        logger.warning(text, len(self._dropped), error)


def _is_locked(app: Any, message: Any) -> bool:
    try:
        return hasattr(app.tasks[message.headers["task"]], "quorlock_policy")
    except AttributeError, KeyError, TypeError:
        return False


def _waiting(qos: Any) -> list[_Delivery]:
    """Returns the locked tasks that have not reached the pool, and that Kombu has not restored."""
    if qos is None:
        return []
    return [
        delivery
        for message in list(qos._delivered.values())
        if (delivery := getattr(message, _DELIVERY, None)) is not None
        and delivery.is_watched
        and not delivery.claim.locked()
        and delivery.tag not in qos._dirty
    ]


def _is_latest(qos: Any, delivery: _Delivery) -> bool:
    """Returns whether the task is unacknowledged, and no worker has received it since `delivery`."""
    with qos.channel.conn_or_acquire() as redis:
        key = qos.unacked_index_key
        # Kombu adds its prefix only to the commands that it uses.
        if "ZSCORE" not in getattr(redis, "PREFIXED_SIMPLE_COMMANDS", ()):
            key = getattr(redis, "global_keyprefix", "") + key
        delivered_at: float | None = redis.zscore(key, delivery.tag)
    return delivered_at is not None and delivery.earliest <= delivered_at <= delivery.latest


def _would_repeat_plain_tasks(consumer: Any) -> bool:
    """Returns whether a thread pool has queued plain tasks. It would run but not acknowledge them."""
    from celery.worker import state

    queued = set(state.reserved_requests) - set(state.active_requests)
    is_thread_pool = type(consumer.pool).__module__ == "celery.concurrency.thread"
    return is_thread_pool and any(not hasattr(request.task, "quorlock_policy") for request in queued)
