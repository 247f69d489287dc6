"""A worker process for one job queue: `backlog_worker.py QUEUE URL JOBS`.

It publishes `JOBS` jobs for one key with a limit of 1, and shuts down gracefully on SIGTERM.
The `QUEUE` "apscheduler" starts a replica of a schedule instead. Its timer fires only if `JOBS` is 1.
"""

from __future__ import annotations

import asyncio
import os
import signal
import sys
import threading
import time
from typing import Any

import redis
from quorlock import AsyncClient, Client, Guard

QUEUE, URL, JOBS = sys.argv[1], sys.argv[2], range(int(sys.argv[3]))
records: Any = redis.Redis.from_url(URL)
WORKER = os.getpid()
rq_job: Any = None


def work(number: int) -> None:
    """Records the job's start and end. The job ends when the test allows it."""
    records.rpush("events", f"start {number} {WORKER}")
    while not records.sismember("allowed", number):
        time.sleep(0.02)
    records.rpush("events", f"end {number} {WORKER}")


def report_ready(**_: Any) -> None:
    records.sadd("ready", WORKER)


def run_celery() -> None:
    from celery import Celery, signals
    from quorlock.integrations.celery import locked_task

    def record_delivery(task: Any, args: list[int], **_: Any) -> None:
        # A message keeps its tag when Celery restores it. A requeue by Quorlock gets a new tag.
        records.rpush("deliveries", f"{task.request.properties['delivery_tag']} {args[0]} {WORKER}")

    signals.task_prerun.connect(record_delivery)
    app = Celery(broker=URL)
    job = app.task(work, name="job", base=locked_task(Client([URL]), key="a", limit=1), max_retries=0)
    for number in JOBS:
        job.delay(number)
    signals.worker_ready.connect(report_ready)
    app.worker_main(["--quiet", "worker", "--concurrency=2", "--without-mingle", "--without-gossip"])


def run_rq() -> None:
    global rq_job
    import rq
    from quorlock.integrations.rq import locked_job

    class Worker(rq.Worker):
        def _install_signal_handlers(self) -> None:
            super()._install_signal_handlers()  # type: ignore[no-untyped-call]
            report_ready()

        def subscribe(self) -> None:
            """Omits the thread for remote commands, which can take a minute to stop."""

    work.__name__ = work.__qualname__ = "rq_job"
    rq_job = locked_job(Client([URL]), key="a", limit=1)(work)
    queue = rq.Queue(connection=records)
    for number in JOBS:
        queue.enqueue("__main__.rq_job", number)
    Worker([queue], connection=records).work(logging_level="ERROR", with_scheduler=True)


def run_arq() -> None:
    import arq
    from arq.connections import RedisSettings
    from quorlock.integrations.arq import locked_job

    @locked_job(AsyncClient([URL]), key="a", limit=1)
    async def job(ctx: dict[str, Any], number: int) -> None:
        await asyncio.to_thread(work, number)

    async def publish(ctx: dict[str, Any]) -> None:
        for number in JOBS:
            await ctx["redis"].enqueue_job("job", number)
        report_ready()

    class Worker(arq.Worker):
        async def _sleep_until_tasks_complete(self) -> None:
            # arq 0.25 does not notice that jobs end during a shutdown, and waits for its whole timeout.
            await asyncio.sleep(self.poll_delay_s)
            await asyncio.gather(*self.tasks.values())

    asyncio.set_event_loop(asyncio.new_event_loop())
    Worker(
        [arq.func(job, name="job", max_tries=1)],
        redis_settings=RedisSettings.from_dsn(URL),
        on_startup=publish,
        job_completion_wait=60,
    ).run()


def run_dramatiq() -> None:
    import dramatiq
    from dramatiq.brokers.redis import RedisBroker
    from quorlock.integrations.dramatiq import QuorlockMiddleware

    broker = RedisBroker(url=URL, middleware=[QuorlockMiddleware(Client([URL]))])  # type: ignore[no-untyped-call]
    job = dramatiq.actor(broker=broker, lock_key="a", limit=1)(work)
    for number in JOBS:
        job.send(number)
    stopped = threading.Event()
    signal.signal(signal.SIGTERM, lambda *_: stopped.set())
    worker = dramatiq.Worker(broker, worker_threads=2, worker_timeout=200)
    worker.start()
    report_ready()
    stopped.wait()
    worker.stop()


def run_apscheduler() -> None:
    from apscheduler.schedulers.background import BackgroundScheduler

    client = Client([URL], ttl=2)

    @client.scheduled("report", window=60)
    def report() -> None:
        records.rpush("firings", f"start {WORKER} {Guard.current().due}")
        while not records.exists("firing-may-end"):
            time.sleep(0.02)
        records.rpush("firings", f"end {WORKER} {Guard.current().due}")

    signal.signal(signal.SIGTERM, lambda *_: sys.exit(0))
    scheduler = BackgroundScheduler(timezone="UTC", job_defaults={"misfire_grace_time": None})
    scheduler.start()
    try:
        if JOBS:
            scheduler.add_job(report)
        else:
            scheduler.add_job(client.resume, args=[report])
        report_ready()
        threading.Event().wait()
    finally:
        client.stop_schedules()
        scheduler.shutdown()


if __name__ == "__main__":
    globals()[f"run_{QUEUE}"]()
