"""A Celery or Dramatiq application whose jobs copy the latest version. `merging_shop.py` starts it.

As a program, it is a publisher: each line of input has a number of changes, and the jobs to send.
"""

from __future__ import annotations

import json
import os
import sys
import time
from typing import TYPE_CHECKING, Any

import redis
from quorlock import Client
from quorlock.integrations._rules import _merging

if TYPE_CHECKING:
    from collections.abc import Callable

SETTINGS = json.loads(os.environ["SHOP"])
JOBS: dict[str, dict[str, Any]] = {
    "coalesce": {"coalesce": True},
    "debounce": {"debounce": SETTINGS["debounce"]},
    "plain": {},
}
# Both queues compute the end of a delay from the publisher's clock, so a fast clock must omit it.
IS_CLOCK_FAST = int(os.environ.get("CLOCK_SHIFT_SECONDS", "0")) > 0

client = Client([SETTINGS["node"]], ttl=SETTINGS["ttl"])
records: Any = redis.Redis.from_url(SETTINGS["records"], decode_responses=True)
if SETTINGS["spare_seconds"]:
    _merging._SPARE_SECONDS = SETTINGS["spare_seconds"]


def copy(job: str) -> None:
    """Reads the version, waits for the test's gate, and then fails or records the version."""
    start = records.pipeline().get("version").get("gate").lpop(f"failures:{job}").incr(f"runs:{job}")
    version, gate, failure, _ = start.execute()
    if gate:
        records.sadd(f"gated:{gate}", job)
    while gate and records.get("gate") == gate:
        time.sleep(0.05)
    time.sleep(0.05)
    if failure:
        raise (TimeoutError if failure == "retried" else LookupError)("the index is unavailable")
    records.zadd(f"copied:{job}", {version: time.monotonic()}, nx=True)


def celery_senders() -> dict[str, Callable[[], object]]:
    """Defines the tasks, and returns a function that sends each task."""
    from celery import Celery, signals
    from kombu.entity import Exchange, Queue
    from quorlock.integrations.celery import locked_task

    app = globals()["app"] = Celery(broker=SETTINGS["broker"])
    app.conf.update(task_acks_late=True, worker_enable_remote_control=False)
    if kind := SETTINGS["queue_type"]:
        name, arguments = f"merging-{kind}", {"x-queue-type": kind}
        queue = Queue(name, Exchange(name, "topic"), name, queue_arguments=arguments)  # type: ignore[no-untyped-call]
        app.conf.update(task_queues=[queue], task_default_queue=name)
    signals.worker_ready.connect(lambda **_: records.incr("workers"), weak=False)
    signals.before_task_publish.connect(lambda **_: records.incr("queued"), weak=False)
    signals.task_prerun.connect(lambda task, **_: records.incr(f"deliveries:{task.name}"), weak=False)
    signals.task_postrun.connect(lambda **_: records.decr("queued"), weak=False)

    def sender(job: str) -> Callable[[], object]:
        base = locked_task(client, key="index:{job}", **JOBS[job])
        task = app.task(copy, name=job, base=base, autoretry_for=[TimeoutError], default_retry_delay=1)
        return lambda: task.apply_async([job], countdown=0) if IS_CLOCK_FAST else task.delay(job)

    return {job: sender(job) for job in JOBS}


def dramatiq_senders() -> dict[str, Callable[[], object]]:
    """Defines the actors, and returns a function that sends a message to each actor."""
    import dramatiq
    from dramatiq.brokers.rabbitmq import RabbitmqBroker
    from dramatiq.brokers.redis import RedisBroker
    from dramatiq.middleware import Middleware, Retries
    from quorlock.integrations.dramatiq import QuorlockMiddleware

    class Counting(Middleware):
        def after_worker_boot(self, broker: Any, worker: Any) -> None:
            records.incr("workers")

        def before_enqueue(self, broker: Any, message: Any, delay: int | None) -> None:
            records.incr("queued")

        def before_process_message(self, broker: Any, message: Any) -> None:
            records.incr(f"deliveries:{message.actor_name}")

        def after_ack(self, broker: Any, message: Any) -> None:
            records.decr("queued")

    url, middleware = SETTINGS["broker"], [Counting(), Retries(min_backoff=500, max_backoff=1000)]
    broker: Any
    if url.startswith("amqp:"):
        broker = RabbitmqBroker(url=url, middleware=middleware)
    else:
        # Every request of a worker requeues the messages of dead workers.
        chance = 0 if __name__ == "__main__" else 1_000_000
        broker = RedisBroker(url=url, middleware=middleware, maintenance_chance=chance)  # type: ignore[no-untyped-call]
    broker.add_middleware(QuorlockMiddleware(client), after=Retries)
    dramatiq.set_broker(broker)

    def sender(job: str) -> Callable[[], object]:
        options = {"actor_name": job, "queue_name": "merging", "throws": LookupError, **JOBS[job]}
        actor = dramatiq.actor(lock_key="index:{job}", **options)(copy)
        return lambda: broker.enqueue(actor.message(job)) if IS_CLOCK_FAST else actor.send(job)

    return {job: sender(job) for job in JOBS}


senders = celery_senders() if SETTINGS["queue"] == "celery" else dramatiq_senders()

if __name__ == "__main__":
    for line in sys.stdin:
        count, *jobs = line.split()
        for _ in range(int(count)):
            records.incr("version")
            for name in jobs:
                senders[name]()
        print(time.time(), flush=True)
