"""Locked Celery tasks. See `docs/guides/celery.md` and `quorlock.integrations`.

Examples:
    >>> from celery import Celery
    >>> from quorlock import Client, Guard
    >>> from quorlock.integrations.celery import locked_task
    >>> client = Client(["memory://celery-doc"])
    >>> app = Celery(broker="memory://")
    >>> @app.task(base=locked_task(client, unlocked="fail"), acks_late=True, reject_on_worker_lost=True)
    ... def charge(invoice: int) -> None:
    ...     Guard.current().check()
    >>> payment = client.once("charge:42", retention=7 * 24 * 3600)
    >>> result = charge.lock_and_apply(payment, args=(42,))  # None if queued, running or done

    With these two options, Celery redelivers the task if its worker dies.

    A task with a `key` acquires its lock whenever its body runs, for example after `delay()`:

    >>> @app.task(base=locked_task(client, key="report:{day}", when_held="skip"))
    ... def report(day: str) -> str:
    ...     return "written"
    >>> report.apply(args=("monday",)).get()
    'written'

    A client that is created before the prefork workers start works in each worker. Process, thread and
    greenlet pools are supported.
"""

from quorlock._arguments._mistakes import warn_of_old_version
from quorlock.integrations.celery import _signals as _signals
from quorlock.integrations.celery._beat import PersistentScheduler, Scheduler
from quorlock.integrations.celery._declaring import locked_task
from quorlock.integrations.celery._purging import purge_locked
from quorlock.integrations.celery._task import LockedTask

__all__ = ["LockedTask", "PersistentScheduler", "Scheduler", "locked_task", "purge_locked"]

warn_of_old_version("celery", "5.4")

# Celery derives names from the module of a task's class, and pickles store it.
LockedTask.__module__ = __name__
