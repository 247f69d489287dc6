"""Stores the tickets of arq jobs, and releases the locks of jobs that will not run."""

import contextlib
from typing import Any

from arq.connections import ArqRedis
from arq.constants import job_key_prefix
from arq.jobs import Job

from quorlock.async_client import AsyncClient
from quorlock.errors import InvalidArgumentError
from quorlock.integrations._rules._acquiring import abandon_ticket
from quorlock.integrations._rules._jobs import (
    FIELD,
    FIRST_TTL,
)
from quorlock.ticket import Ticket

# How long a retry's ticket is stored: as long as arq stores the job's retry count. The first ticket
# reads as held while a newer one has the lock, so the job must find the newer one.
KEPT_SECONDS = 88_400


async def give_back(pool: ArqRedis, client: AsyncClient, job: Job | str) -> bool:
    """Releases the lock of a job that will not run, such as an aborted job. Works in any process.

    A running job keeps its lock. If a worker runs the job anyway, it acquires the lock again.

    Args:
        pool: The arq connection on which the job was enqueued.
        client: A client with the same nodes and settings as the publisher's.
        job: The job or its ID. The job may already be deleted.

    Returns:
        `True` if the lock was released. `False` if the job is running or complete, or its ticket
        has expired.

    Raises:
        QuorumUnavailableError: Too few nodes responded.
    """
    job_id = job if isinstance(job, str) else job.job_id
    stored = await pool.hget(_ticket_key(job_id), "ticket")
    return stored is not None and await abandon_ticket(client, text_of(stored), is_given_back=True)


async def store_ticket(redis: ArqRedis, job_id: str, text: str, queue: str | None) -> None:
    """Stores the ticket and the lock's job ID in separate keys, which survive the job's deletion."""
    ticket = Ticket.decode(text)
    ttl_ms = int(ticket.ttl * 1000) + 1
    stored: dict[Any, Any] = {"ticket": text} if queue is None else {"ticket": text, "queue": queue}
    async with redis.pipeline(transaction=True) as pipe:
        pipe.hset(_ticket_key(job_id), mapping=stored)
        pipe.pexpire(_ticket_key(job_id), ttl_ms)
        pipe.set(_holder_key(ticket.resource), job_id, px=ttl_ms)
        await pipe.execute()


def _ticket_key(job_id: str) -> str:
    return f"arq:{FIELD}:{job_id}"


def first_ttl_key(job_id: str, first: str) -> str:
    return f"arq:{FIRST_TTL}:{job_id}:{first}"


def _holder_key(resource: str) -> str:
    return f"arq:{FIELD}_holder:{resource}"


def text_of(value: bytes | str) -> str:
    return value.decode() if isinstance(value, bytes) else value


async def release_orphans(
    pool: ArqRedis, client: AsyncClient, queue: str, keys: list[str]
) -> list[str]:
    """Returns the locks that `release_orphan` has released. Reads all jobs in two round trips."""
    holders = await pool.mget([_holder_key(key) for key in keys])
    known = {key: text_of(holder) for key, holder in zip(keys, holders, strict=True) if holder}
    async with pool.pipeline(transaction=False) as pipe:
        for job_id in known.values():
            pipe.exists(job_key_prefix + job_id)
            pipe.zscore(queue, job_id)
        replies = await pipe.execute()
    states = zip(known, replies[::2], replies[1::2], strict=True)
    gone = [key for key, is_known, score in states if not is_known or score is None]
    return [key for key in gone if await release_orphan(pool, client, key)]


async def release_orphan(pool: ArqRedis, client: AsyncClient, key: str) -> bool:
    """Releases the lock `key` if its job will never run. Returns whether it was released."""
    holder = await pool.get(_holder_key(key))
    if holder is None:
        return False
    job_id = text_of(holder)
    queue = await pool.hget(_ticket_key(job_id), "queue")
    if queue is None:
        return False
    is_known = await pool.exists(job_key_prefix + job_id)
    if is_known and await pool.zscore(text_of(queue), job_id) is not None:
        return False
    # A ticket from a newer version cannot be decoded. Only that version can release its lock.
    with contextlib.suppress(InvalidArgumentError):
        return await give_back(pool, client, job_id)
    return False
