"""A Celery prefork worker for ``limits.py``, which passes the settings as one JSON argument."""

from __future__ import annotations

import json
import os
import sys
import time
from typing import Any

from celery import Celery, signals
from quorlock import Client
from quorlock.integrations.celery import locked_task

SETTINGS = json.loads(sys.argv[1])
EVENTS = os.open(SETTINGS["events"], os.O_WRONLY | os.O_APPEND)


def record(kind: str, job: int = -1) -> None:
    """Appends one event to the file that all workers share."""
    os.write(EVENTS, json.dumps([kind, job, "Celery", time.time()]).encode() + b"\n")


def work(number: int, customer: int, seconds: float) -> None:
    """Sleeps for the job's duration. The adapter reads ``customer`` for the key."""
    del customer
    record("start", number)
    time.sleep(seconds)
    record("end", number)


def on_ready(**_: Any) -> None:
    """Records that the worker accepts jobs."""
    record("ready")


def on_delivery(kwargs: dict[str, Any], **_: Any) -> None:
    """Records a delivery, whether or not the job gets a permit."""
    record("delivery", kwargs["number"])
    time.sleep(SETTINGS["overhead"])


def on_failure(kwargs: dict[str, Any], **_: Any) -> None:
    """Records a failed job."""
    record("failure", kwargs["number"])


def main() -> None:
    """Runs the worker until it is killed."""
    client = Client(SETTINGS["nodes"], node_timeout=1, connect_timeout=5)
    app = Celery(broker=f"redis://127.0.0.1:{SETTINGS['brokerPort']}")
    app.conf.update(task_acks_late=True, task_reject_on_worker_lost=True)
    fixed = {"busy_delay": SETTINGS["busyDelay"]} if SETTINGS["busyDelay"] else {}
    base = locked_task(client, key="customer:{customer}", limit=SETTINGS["limit"], **fixed)
    app.task(work, name="job", base=base)
    signals.worker_ready.connect(on_ready)
    signals.task_prerun.connect(on_delivery)
    signals.task_failure.connect(on_failure)
    options = [f"--concurrency={SETTINGS['slots']}", f"--hostname={os.getpid()}@localhost"]
    alone = ["--without-gossip", "--without-mingle", "--without-heartbeat"]
    app.worker_main(["--quiet", "worker", *options, *alone])


if __name__ == "__main__":
    main()
