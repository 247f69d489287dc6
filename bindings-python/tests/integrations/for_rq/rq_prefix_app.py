"""Runs one scenario of `test_rq_key_prefix.py`. RQ reads `RQ_KEY_PREFIX` once, on import."""

from __future__ import annotations

import sys
from typing import TYPE_CHECKING, Any

from quorlock import Client
from quorlock.integrations.rq import enqueue_locked, enqueue_locked_many, give_back, locked_job
from redis import Redis
from rq import Queue

if TYPE_CHECKING:
    from rq.job import Job

client = Client(["memory://rq-prefix"])


@locked_job(client)
def work() -> None:
    """Never runs."""


def publish(queue: Queue, name: str, **options: Any) -> Job | None:
    return enqueue_locked(queue, client, client.once(name, 3600), work, **options)


def publish_in_bulk(queue: Queue, name: str) -> Job | None:
    (result,) = enqueue_locked_many(queue, client, [(client.once(name, 3600), ())], work)
    return result.value


def queued(queue: Queue, name: str) -> Job:
    job = publish(queue, name)
    assert job is not None
    return job


def under_an_acl(queue: Queue) -> None:
    for again in (publish, publish_in_bulk):
        job = queued(queue, again.__name__)
        assert again(queue, again.__name__) is None
        job.delete()
        assert again(queue, again.__name__) is not None
    with queue.connection.pipeline() as pipe:
        piped = publish(queue, "piped", pipeline=pipe)
        pipe.execute()
    assert piped is not None
    assert give_back(queue, client, piped)
    assert not give_back(queue, client, "unknown")


if __name__ == "__main__":
    import rq_prefix_app

    with rq_prefix_app.client, client, Redis.from_url(sys.argv[2]) as connection:
        # RQ rejects a function from `__main__`.
        getattr(rq_prefix_app, sys.argv[1])(Queue(connection=connection))
