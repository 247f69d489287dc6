"""The job of `test_broker_restarts.py` in each Python queue. Run this file to publish the backlog."""

from __future__ import annotations

import asyncio
import os
import time
from pathlib import Path
from typing import Any

from quorlock import AsyncClient, Client

QUEUE, URL, HAS_RATE = os.environ["QUEUE"], os.environ["BROKER"], bool(os.environ["HAS_RATE"])
JOBS = [f"job-{number}-" for number in range(int(os.environ["JOBS"]))]
# A plain backlog takes as long as a backlog with a rate. RQ runs one job at a time, the others two.
SECONDS = 0.0 if HAS_RATE else 0.2 if QUEUE == "rq" else 0.4

client: Any = (AsyncClient if QUEUE == "arq" else Client)(URL)
rate = client.rate("partner", 5, per=1)


def record(job: str) -> None:
    """Records one run of a job."""
    with Path(os.environ["RUNS"]).open("a") as runs:
        runs.write(f"{job}\n")


def order(job: str) -> None:
    """Runs one job."""
    time.sleep(SECONDS)
    record(job)


if QUEUE == "celery":
    from celery import Celery
    from quorlock.integrations.celery import locked_task

    app = Celery(broker=URL)
    app.conf.update(task_acks_late=True, task_reject_on_worker_lost=True)
    task = app.task(name="order", **({"base": locked_task(client, rate=rate)} if HAS_RATE else {}))(
        order
    )

    def publish() -> None:
        """Publishes the backlog."""
        for job in JOBS:
            task.delay(job)

elif QUEUE == "dramatiq":
    import dramatiq
    from dramatiq.brokers.redis import RedisBroker
    from quorlock.integrations.dramatiq import QuorlockMiddleware

    broker = RedisBroker(url=URL)  # type: ignore[no-untyped-call]
    if HAS_RATE:
        broker.add_middleware(QuorlockMiddleware(client), after=dramatiq.middleware.Retries)
    dramatiq.set_broker(broker)
    actor = dramatiq.actor(order, **({"rate": rate} if HAS_RATE else {}))

    def publish() -> None:
        """Publishes the backlog."""
        for job in JOBS:
            actor.send(job)

elif QUEUE == "rq":
    from quorlock.integrations.rq import locked_job
    from redis import Redis
    from rq import Queue

    # The worker imports its job class on startup, so each job does not have to import this module.
    from rq.job import Job  # noqa: F401

    if HAS_RATE:
        order = locked_job(client, rate=rate)(order)  # type: ignore[assignment]

    def publish() -> None:
        """Publishes the backlog."""
        queue = Queue(connection=Redis.from_url(URL))
        for job in JOBS:
            queue.enqueue("restart_app.order", job)

else:
    from arq.connections import RedisSettings, create_pool
    from quorlock.integrations.arq import locked_job as locked_arq_job

    async def async_order(_context: dict[str, Any], job: str) -> None:
        """Runs one job."""
        await asyncio.sleep(SECONDS)
        record(job)

    class Settings:
        """The settings of the arq worker."""

        functions = (locked_arq_job(client, rate=rate)(async_order) if HAS_RATE else async_order,)
        redis_settings = RedisSettings.from_dsn(URL)
        max_jobs = 2

    async def enqueue() -> None:
        """Enqueues each job."""
        pool = await create_pool(Settings.redis_settings)
        for job in JOBS:
            await pool.enqueue_job("async_order", job)

    def publish() -> None:
        """Publishes the backlog."""
        asyncio.run(enqueue())

    def work() -> None:
        """Runs an arq worker."""
        from arq.worker import run_worker

        asyncio.set_event_loop(asyncio.new_event_loop())
        run_worker(Settings)  # type: ignore[arg-type]


if __name__ == "__main__":
    publish()
