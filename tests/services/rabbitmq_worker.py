"""A Celery worker that publishes a backlog for one customer, and then one task for another."""

from __future__ import annotations

import os
import time
from typing import Any

import celery
import redis
from kombu.entity import Exchange, Queue
from quorlock import Client
from quorlock.integrations.celery import locked_task

NAME = os.environ["QUEUE"]
client = Client([os.environ["NODE"]], node_timeout=5)
records: Any = redis.Redis.from_url(os.environ["NODE"])
app = celery.Celery(broker=os.environ["BROKER"])
arguments = {"x-queue-type": os.environ["QUEUE_TYPE"]}
app.conf.update(
    # The worker does not consume the default queue, so a requeued task must return to its own queue.
    task_queues=[
        Queue(name, Exchange(NAME, "topic"), name, queue_arguments=arguments)  # type: ignore[no-untyped-call]
        for name in (NAME, f"{NAME}-default")
    ],
    task_default_queue=f"{NAME}-default",
    task_acks_late=True,
    worker_enable_remote_control=False,
)


def work(task: Any, customer: str, number: int) -> None:
    """Records the concurrency and the completion. The first task retries once."""
    if number == 0 and not task.request.retries:
        raise task.retry(countdown=1, queue=NAME)
    records.rpush("concurrency", records.incr(f"running:{customer}"))
    time.sleep(0.05)
    records.decr(f"running:{customer}")
    records.rpush("done", f"{customer} {number}")


def publish(**_: Any) -> None:
    """Publishes the tasks, once the worker has declared its queues."""
    records.set("version", celery.__version__)
    for number in range(int(os.environ["BACKLOG"])):
        (fixed if number % 2 else paced).apply_async(("large", number), queue=NAME)
    paced.apply_async(("small", 1), queue=NAME)


def count_delivery(args: list[Any], **_: Any) -> None:
    """Counts a delivery, whether or not the task gets a permit."""
    if args[0] == "large":
        records.hincrby("deliveries", args[1])


options: dict[str, Any] = {"key": "customer:{customer}", "limit": 2}
paced = app.task(work, name="paced", bind=True, base=locked_task(client, **options))
# A delay of 3 s passes through two delay queues. Only such a delay can look like a cycle.
delay = 2.5 if os.environ["QUEUE_TYPE"] == "quorum" else 0.3
fixed = app.task(work, name="fixed", bind=True, base=locked_task(client, busy_delay=delay, **options))
celery.signals.worker_ready.connect(publish)
celery.signals.task_prerun.connect(count_delivery)
alone = ["--without-gossip", "--without-mingle", "--without-heartbeat"]
app.worker_main(["--quiet", "worker", "--concurrency=3", f"--queues={NAME}", *alone])
