"""Locks for RQ jobs. `quorlock.integrations` describes the behaviour that all queues share.

Examples:
    >>> from quorlock import Client, Guard
    >>> from quorlock.integrations.rq import enqueue_locked, locked_job
    >>> client = Client(["memory://rq-doc"])
    >>> @locked_job(client, unlocked="fail")
    ... def charge(invoice: int) -> None:
    ...     Guard.current().check()

    Publish the job with `enqueue_locked(queue, client, client.once("charge:42", week), charge, 42)`.
    The call returns `None` if the job is queued, running or done.

    A job with a `key` acquires its lock when it runs, even if you publish it with a plain
        `queue.enqueue()`:

    >>> @locked_job(client, key="report:{day}", when_held="skip")
    ... def report(day: str) -> str:
    ...     return "written"
"""

from quorlock._arguments._mistakes import warn_of_old_version
from quorlock.integrations.rq._declaring import locked_job
from quorlock.integrations.rq._publishing import enqueue_locked, enqueue_locked_many
from quorlock.integrations.rq._tickets import give_back

__all__ = ["enqueue_locked", "enqueue_locked_many", "give_back", "locked_job"]

warn_of_old_version("rq", "2.4")
