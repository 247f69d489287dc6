"""Handles the signals of a Celery worker. Importing this module connects the handlers."""

# pyright: basic
# Celery's type information is incomplete.

import contextlib
from typing import Any

from celery import signals

from quorlock._runtime._process import wait_for_confirmations
from quorlock.integrations._rules._jobs import (
    FIELD,
    POSTPONED,
    Fields,
)
from quorlock.integrations.celery._delayed import watch
from quorlock.integrations.celery._discarded import can_return, release_with_any_client
from quorlock.integrations.celery._messages import (
    header,
)
from quorlock.integrations.celery._purging import release_task
from quorlock.integrations.celery._rabbitmq import (
    warn_if_blocking,
)
from quorlock.integrations.celery._running import started
from quorlock.integrations.celery._task import LockedTask


@signals.task_received.connect  # type: ignore[untyped-decorator]
def _received(sender: Any = None, request: Any = None, **_: object) -> None:
    """Makes a waiting task restorable, and warns if delayed tasks can block the worker."""
    # A custom strategy can send this signal with other objects, and Celery would log the error.
    with contextlib.suppress(AttributeError, TypeError):
        if isinstance(request.task, LockedTask):
            warn_if_blocking(sender, request)
            watch(request)


@signals.task_revoked.connect  # type: ignore[untyped-decorator]
def _revoked(sender: Any = None, request: Any = None, **_: object) -> None:
    """Releases the lock of a revoked or expired task that a worker has discarded."""
    release_task(sender, _fields_of(request))


@signals.task_unknown.connect  # type: ignore[untyped-decorator]
@signals.task_rejected.connect  # type: ignore[untyped-decorator]
def _discarded(sender: Any = None, signal: Any = None, message: Any = None, **_: object) -> None:
    """Releases the lock of a message that this worker has discarded as unknown or invalid."""
    if FIELD in (getattr(message, "headers", None) or ()) and not can_return(sender, signal):
        tasks = [task for task in sender.app.tasks.values() if isinstance(task, LockedTask)]
        release_with_any_client(tasks, message.headers)


@signals.task_failure.connect  # type: ignore[untyped-decorator]
def _failed(sender: Any = None, **_: object) -> None:
    """Releases the lock of a task that failed before it adopted its ticket, as in `before_start`."""
    if isinstance(sender, LockedTask) and sender.request not in started:
        release_task(sender, _fields_of(sender.request))


@signals.worker_process_shutdown.connect  # type: ignore[untyped-decorator]
def _exiting(**_: object) -> None:
    """Waits for the records of finished tasks. A pool process does not run `atexit` handlers."""
    wait_for_confirmations()


def _fields_of(request: Any) -> Fields:
    return {name: header(request, name) for name in (FIELD, POSTPONED)}
