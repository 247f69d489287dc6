"""Locks for arq jobs. `quorlock.integrations` describes the behaviour that all queues share.

Examples:
    >>> from quorlock import AsyncClient, AsyncGuard
    >>> from quorlock.integrations.arq import enqueue_locked, locked_job
    >>> client = AsyncClient(["memory://arq-doc"])
    >>> @locked_job(client, unlocked="fail")
    ... async def charge(ctx: dict[str, object], invoice: int) -> None:
    ...     AsyncGuard.current().check()

    Publish the job with `await enqueue_locked(pool, client, payment, "charge", 42)`, where `payment` is
    `client.once("charge:42", week)`. The call returns `None` if the job is queued, running or done.

    A job with a `key` acquires its lock when it runs, even if a plain `enqueue_job()` or cron started
        it:

    >>> @locked_job(client, key="report:{day}", when_held="skip")
    ... async def report(ctx: dict[str, object], day: str) -> str:
    ...     return "written"
"""

from quorlock._arguments._mistakes import warn_of_old_version
from quorlock.integrations.arq._declaring import locked_job
from quorlock.integrations.arq._publishing import enqueue_locked, enqueue_locked_many
from quorlock.integrations.arq._tickets import give_back

__all__ = ["enqueue_locked", "enqueue_locked_many", "give_back", "locked_job"]

warn_of_old_version("arq", "0.25")
