"""Runs jobs through real BullMQ and Celery workers for ``limits.py``, and collects their events."""

from __future__ import annotations

import contextlib
import json
import os
import signal
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import NamedTuple

from celery import Celery

HERE = Path(__file__).parent
sys.path.insert(0, str(HERE.parents[2] / "tests/support/python"))

from servers import Servers  # noqa: E402

LIMIT = 2
BULLMQ, CELERY = "BullMQ", "Celery"
COMMANDS = {
    BULLMQ: ["node", str(HERE.parent / "node" / "limits-worker.mjs")],
    CELERY: [sys.executable, str(HERE / "limits_worker.py")],
}
# A run fails if no worker becomes ready and no job ends for this long.
STALL_SECONDS = 120


class Job(NamedTuple):
    """A job that sleeps for ``seconds`` under the limit of its customer."""

    number: int
    customer: int
    seconds: float
    queue: str
    priority: int = 0
    # Seconds from the start of the run until the job is published.
    after: float = 0


class Event(NamedTuple):
    """A recorded event. ``kind`` is ready, publish, delivery, start, end or failure."""

    kind: str
    job: int
    queue: str
    time: float


def run(jobs: list[Job], queues: list[str], slots: int, busy_delay: float | None) -> list[Event]:
    """Runs ``jobs`` on new servers, with one worker for each entry of ``queues``.

    All workers append to one file, and write a job's start and end while they hold its permit. The
    order of the returned events therefore shows overlaps without comparing clocks.
    """
    with contextlib.ExitStack() as stack:
        broker, *nodes = stack.enter_context(Servers(4)).urls
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        events, log = directory / "events", directory / "log"
        events.touch()
        settings = {
            "brokerPort": int(broker.rpartition(":")[2]),
            "nodes": nodes,
            "limit": LIMIT,
            "slots": slots,
            "busyDelay": busy_delay,
            "events": str(events),
        }
        output = stack.enter_context(log.open("ab"))
        workers = []
        for queue in queues:
            worker = subprocess.Popen(
                [*COMMANDS[queue], json.dumps(settings)],
                stdin=subprocess.PIPE,
                stdout=output,
                stderr=output,
                start_new_session=True,
            )
            stack.enter_context(worker)
            stack.callback(_kill, worker)
            workers.append(worker)
        try:
            _wait_for("ready", len(workers), events, workers)
            app = stack.enter_context(Celery(broker=broker, set_as_current=False))
            published: list[Event] = []
            start = time.monotonic()
            for after in sorted({job.after for job in jobs}):
                time.sleep(max(0, start + after - time.monotonic()))
                due = [job for job in jobs if job.after == after]
                published += [Event("publish", job.number, job.queue, time.time()) for job in due]
                if BULLMQ in queues:
                    _publish_to_bullmq(due, workers[queues.index(BULLMQ)])
                _publish_to_celery(due, app)
            return published + _wait_for("end", len(jobs), events, workers)
        except RuntimeError as error:
            raise RuntimeError(f"{error}. Output of the workers:\n{log.read_text()}") from None


def _kill(worker: subprocess.Popen[bytes]) -> None:
    with contextlib.suppress(ProcessLookupError):
        os.killpg(worker.pid, signal.SIGKILL)


def _publish_to_bullmq(jobs: list[Job], worker: subprocess.Popen[bytes]) -> None:
    assert worker.stdin is not None
    data = [job._asdict() for job in jobs if job.queue == BULLMQ]
    worker.stdin.write(json.dumps(data).encode() + b"\n")
    worker.stdin.flush()


def _publish_to_celery(jobs: list[Job], app: Celery) -> None:
    for number, customer, seconds, queue, priority, _ in jobs:
        if queue == CELERY:
            arguments = {"number": number, "customer": customer, "seconds": seconds}
            app.send_task("job", kwargs=arguments, priority=priority)


def _wait_for(kind: str, count: int, path: Path, workers: list[subprocess.Popen[bytes]]) -> list[Event]:
    """Returns all events as soon as ``count`` of them are of this ``kind``."""
    seen, deadline = 0, time.monotonic() + STALL_SECONDS
    while True:
        text = path.read_text()
        found = text.count(f'"{kind}"')
        if '"failure"' in text:
            raise RuntimeError("a job failed")
        if found >= count and text.endswith("\n"):
            return [Event(*json.loads(line)) for line in text.splitlines()]
        if found > seen:
            seen, deadline = found, time.monotonic() + STALL_SECONDS
        if any(worker.poll() is not None for worker in workers):
            raise RuntimeError("a worker exited")
        if time.monotonic() > deadline:
            raise RuntimeError(f"timed out after {found} of {count} {kind} events")
        time.sleep(0.2)
