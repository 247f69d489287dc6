"""Stores the tickets of RQ jobs, and releases the locks of jobs that will not run."""

# pyright: basic
# RQ's type information is incomplete.

import contextlib
from typing import Any

from redis import Redis
from redis.exceptions import RedisClusterException, ResponseError
from rq import Queue, defaults
from rq.exceptions import NoSuchJobError
from rq.job import Job, JobStatus

from quorlock.client import Client
from quorlock.errors import InvalidArgumentError
from quorlock.integrations._rules._acquiring import abandon
from quorlock.integrations._rules._jobs import (
    FIELD,
)
from quorlock.integrations.rq._status import due_time
from quorlock.ticket import Ticket

# Older versions of RQ ignore the environment variable, and have no such constant.
_PREFIX: str = getattr(defaults, "RQ_KEY_PREFIX", "rq")

# An ACL, a cluster or a proxy can reject a command.
_REJECTIONS = (ResponseError, RedisClusterException)

# RQ does not run jobs in these states. Such a job acquires its lock again if it is requeued manually.
_ENDED = (JobStatus.FINISHED, JobStatus.FAILED, JobStatus.STOPPED, JobStatus.CANCELED)


def give_back(queue: Queue, client: Client, job: Job | str) -> bool:
    """Releases the lock of a job that will not run, such as a cancelled job. Works in any process.

    A running job keeps its lock. If a worker runs the job anyway, it acquires the lock again.

    Args:
        queue: The queue on which the job was enqueued.
        client: A client with the same nodes and settings as the publisher's.
        job: The job or its ID. The job may already be deleted.

    Returns:
        `True` if the lock was released. `False` if the job is running or complete, or its ticket
        has expired.

    Raises:
        QuorumUnavailableError: Too few nodes responded.
    """
    job_id = job if isinstance(job, str) else job.id
    ticket = _stored_ticket(queue.connection, job_id)
    return ticket is not None and abandon(client, ticket, is_given_back=True)


def store_ticket(connection: Redis, job_id: str, text: str) -> None:
    """Stores the ticket and the lock's job ID in separate keys, which survive the job's deletion."""
    ticket = Ticket.decode(text)
    ttl_ms = int(ticket.ttl * 1000) + 1
    connection.set(_ticket_key(job_id), text, px=ttl_ms)
    connection.set(_holder_key(ticket.resource), job_id, px=ttl_ms)


def _ticket_key(job_id: str) -> str:
    return f"{_PREFIX}:{FIELD}:{job_id}"


def _holder_key(resource: str) -> str:
    return f"{_PREFIX}:{FIELD}_holder:{resource}"


def _stored_ticket(connection: Redis, job_id: str) -> str | None:
    ticket: Any = connection.get(_ticket_key(job_id))
    return None if ticket is None else str(ticket.decode())


def release_orphans(queue: Queue, client: Client, keys: list[str]) -> list[str]:
    """Returns the locks that `release_orphan` has released. Reads all jobs in one pipeline."""
    holders: Any = queue.connection.mget([_holder_key(key) for key in keys])
    known = [(key, holder.decode()) for key, holder in zip(keys, holders, strict=True) if holder]
    with queue.connection.pipeline(transaction=False) as pipe:
        for _, job_id in known:
            pipe.hget(queue.job_class.key_for(job_id), "status")
        statuses = zip(known, pipe.execute(), strict=True)
    ended = [key for (key, _), status in statuses if status is None or status.decode() in _ENDED]
    return [key for key in dict.fromkeys(ended) if release_orphan(queue, client, key)]


def release_orphan(queue: Queue, client: Client, key: str) -> bool:
    """Releases the lock `key` if its job will never run. Returns whether it was released."""
    holder: Any = queue.connection.get(_holder_key(key))
    if holder is None:
        return False
    job_id = holder.decode()
    with contextlib.suppress(NoSuchJobError):
        job = queue.job_class.fetch(job_id, connection=queue.connection, serializer=queue.serializer)
        if job.get_status(refresh=False) not in _ENDED:
            return False
        if job.get_status(refresh=False) == JobStatus.FINISHED and _is_postponed(job):
            return False
    # A ticket from a newer version cannot be decoded. Only that version can release its lock.
    with contextlib.suppress(InvalidArgumentError):
        return give_back(queue, client, job_id)
    return False


def _is_postponed(job: Job) -> bool:
    """Returns whether a job has queued itself. RQ marks such a job as finished, and still runs it."""
    if _stored_ticket(job.connection, job.id) in (None, job.meta.get(FIELD)):
        # No other ticket keeps the job's lock, so the queues need not be searched.
        return False
    with contextlib.suppress(*_REJECTIONS):
        return due_time(job) is not None or job.get_position() is not None
    return True
