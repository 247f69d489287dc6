"""A job that fails without a permit releases its ticket's lock, unless the job will be retried."""

from __future__ import annotations

import asyncio
from typing import Any

import fakeredis
import pytest
from quorlock import AsyncClient, Client, LockContendedError, LockTimeoutError, Ticket
from quorlock.integrations import arq, rq
from quorlock.integrations._rules._jobs import FIELD
from rq.job import Job

# The queue libraries emit their own deprecation warnings.
pytestmark = [
    pytest.mark.filterwarnings("default"),
    pytest.mark.parametrize(
        ("when_held", "error"), [("fail", LockContendedError), ("wait", LockTimeoutError)]
    ),
]

rq_job: Any = None


@pytest.mark.parametrize(
    ("retries_left", "worker", "is_kept"),
    [(None, "worker", False), (0, "worker", False), (1, "worker", True), (1, "sync", False)],
)
def test_rq_keeps_the_lock_only_for_a_retry(
    memory: list[str], when_held: Any, error: Any, retries_left: int | None, worker: str, is_kept: bool
) -> None:
    global rq_job

    def body() -> None: ...

    body.__name__ = body.__qualname__ = "rq_job"
    with Client(memory, wait=0.05) as client, client.semaphore("a", 1):
        rq_job = rq.locked_job(client, key="a", limit=1, when_held=when_held)(body)
        ticket = client.mutex("file").acquire(wait=60).detach(600).encode()
        job: Any = Job.create(rq_job, connection=fakeredis.FakeRedis(), meta={FIELD: ticket})
        job.retries_left, job.worker_name = retries_left, worker
        with pytest.raises(error):
            job.perform()
        if is_kept:
            client.adopt(Ticket.decode(ticket)).release()
        else:
            client.mutex("file").acquire(wait=10).release()


def test_arq_releases_the_lock(memory: list[str], client: Client, when_held: Any, error: Any) -> None:
    ticket = client.mutex("file").acquire().detach(600).encode()

    async def deliver() -> None:
        async with AsyncClient(memory, wait=0.05) as worker:

            @arq.locked_job(worker, key="a", limit=1, when_held=when_held)
            async def job(ctx: Any) -> None: ...

            ctx = {"job_id": "1", "job_try": 1, "redis": fakeredis.FakeAsyncRedis()}
            await job(ctx, **{FIELD: ticket})

    with client.semaphore("a", 1), pytest.raises(error):
        asyncio.run(deliver())
    client.mutex("file").acquire(wait=10).release()
