"""The Celery application of the deployment test. Run a worker with `celery_shop.py MODE URL QUEUE`."""

from __future__ import annotations

import os
import sys
import threading
import time
from typing import Any

import redis
from celery import Celery, signals
from quorlock import Client, Guard
from quorlock.integrations.celery import locked_task

# The options of `locked_task` in each mode, except "plain", which does not use Quorlock.
MODES: dict[str, dict[str, Any]] = {
    "ticket": {},
    "run-once ticket": {},
    "key": {"key": "customer:{customer}"},
    "limit": {"key": "customer:{customer}", "limit": 2},
    "injected bug": {"key": "customer:{customer}"},
}


class Shop:
    """An application with one task, which records its starts and completions on the server at `url`."""

    def __init__(self, mode: str, url: str) -> None:
        self.mode = mode
        self.records: Any = redis.Redis.from_url(url, decode_responses=True)
        self.app = Celery("shop", broker=url, set_as_current=False)
        self.client = None if mode == "plain" else Client([url], node_timeout=2)

        def job(number: int, customer: str, seconds: float) -> None:
            self.records.hincrby("starts", number)
            time.sleep(seconds)
            if self.client is not None:
                # A draining worker must keep the job's lock, and must be able to acquire another lock.
                with self.client.mutex(f"receipt:{number}"):
                    Guard.current().check()
            self.records.sadd("completed", number)

        options = {} if self.client is None else {"base": locked_task(self.client, **MODES[mode])}
        self.job = self.app.task(job, name="job", shared=False, acks_late=True, **options)

    def publish(self, number: int, customer: str, seconds: float, queue: str = "celery") -> None:
        """Sends one job, with a ticket if the mode uses tickets."""
        args, name = (number, customer, seconds), f"job:{number}"
        if self.client is not None and self.mode.endswith("ticket"):
            lock = name if self.mode == "ticket" else self.client.once(name, retention=3600)
            assert self.job.lock_and_apply(lock, args, queue=queue) is not None
        else:
            self.job.apply_async(args, queue=queue)

    def close(self) -> None:
        """Closes all connections."""
        self.app.close()
        self.records.close()
        if self.client is not None:
            self.client.close()


def run_worker(shop: Shop, queue: str) -> None:
    """Runs a prefork worker with three processes until it receives SIGTERM."""
    worker = os.getpid()

    def close_while_draining() -> None:
        while not shop.records.sismember("draining", worker):
            time.sleep(0.2)
        assert shop.client is not None
        shop.client.close()

    def on_process_start(**_: Any) -> None:
        if shop.mode == "injected bug":
            threading.Thread(target=close_while_draining, daemon=True).start()

    def on_ready(**_: Any) -> None:
        shop.records.sadd("ready", worker)

    def on_delivery(task: Any, args: list[Any], **_: Any) -> None:
        tag = task.request.properties["delivery_tag"]
        shop.records.rpush("deliveries", f"{tag} {args[0]} {worker}")

    def on_failure(exception: BaseException, **_: Any) -> None:
        shop.records.rpush("failures", repr(exception))

    signals.worker_process_init.connect(on_process_start)
    signals.worker_ready.connect(on_ready)
    signals.task_prerun.connect(on_delivery)
    signals.task_failure.connect(on_failure)
    options = ["--concurrency=3", f"--queues=celery,{queue}", "--without-mingle", "--without-gossip"]
    shop.app.worker_main(["--quiet", "worker", "--pool=prefork", f"--hostname={worker}", *options])


if __name__ == "__main__":
    run_worker(Shop(sys.argv[1], sys.argv[2]), sys.argv[3])
