"""Releases the locks of Celery tasks that will not run."""

# pyright: basic
# Celery's type information is incomplete.

from typing import Any

from celery import Celery

from quorlock.integrations._rules._acquiring import release_discarded, run_blocking
from quorlock.integrations._rules._jobs import Fields
from quorlock.integrations.celery._task import LockedTask


def purge_locked(app: Celery, *queues: str) -> int:
    """Empties queues like `app.control.purge()`, and releases the locks of their tasks.

    Args:
        app: The application that defines the tasks. Each task's own client releases its lock.
        *queues: The queue names. Default: all queues that the application consumes.

    Returns:
        The number of messages that were removed.
    """
    count = 0
    with app.connection_for_write() as connection:
        for name in queues or tuple(app.amqp.queues.consume_from):
            queue = app.amqp.queues[name](connection.default_channel)
            queue.declare()
            while (message := queue.get()) is not None:
                release_task(app.tasks.get(message.headers.get("task")), message.headers)
                message.ack()
                count += 1
    return count


def release_task(task: Any, fields: Fields) -> None:
    if isinstance(task, LockedTask):
        run_blocking(release_discarded(task.quorlock_client, fields))
