"""A backlog with a rate finishes through ten restarts of its broker, in each queue."""

from __future__ import annotations

import contextlib
import os
import re
import subprocess
import sys
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

import pytest
import redis
from process_groups import process_group
from processes import HERE
from servers import VALKEY, Server

if TYPE_CHECKING:
    from pathlib import Path

JOBS = 150
RESTARTS = 10
UP_SECONDS, DOWN_SECONDS = 3.5, 1.0
# A job is late if it is still in the broker this long after the last restart.
# That includes an interrupted RQ job, which RQ later fails because the job has no retries.
LATE_SECONDS = float(os.environ.get("RESTARTS_LATE_SECONDS", "120"))
# Kills the broker instead of shutting it down. Celery then loses a task whose `BRPOP` had no reply.
IS_CRASH = bool(os.environ.get("RESTARTS_CRASH"))
PYTHON = [sys.executable, "-m"]
RQ = [*PYTHON, "rq.cli", "worker", "--job-class", "restart_app.Job"]
WORKERS = {
    "celery": [
        *PYTHON,
        "celery",
        "-A",
        "restart_app",
        "worker",
        "--concurrency",
        "2",
        "--loglevel",
        "info",
    ],
    "dramatiq": [*PYTHON, "dramatiq", "restart_app", "--processes", "1", "--threads", "2"],
    "rq": RQ,
    # The options that the manual recommends, because an outage terminates the scheduler.
    "rq-scheduler": [*RQ, "--with-scheduler", "--maintenance-interval", "10", "--worker-ttl", "25"],
    "arq": [sys.executable, "-c", "import restart_app; restart_app.work()"],
    "bullmq": ["node", "restart_app.mjs"],
}


@dataclass(frozen=True)
class Outcome:
    """What happened to one backlog."""

    finished: int
    late: int
    lost: int
    repeated: int
    worker_exits: int
    seconds_after_last_restart: int


def stored_jobs(server: Server) -> dict[str, bytes]:
    """Returns the jobs whose data is in the broker, and the key of each."""
    with redis.Redis.from_url(server.url) as broker:
        read = {
            b"string": broker.get,
            b"hash": broker.hvals,
            b"list": lambda key: broker.lrange(key, 0, -1),
        }
        values = {
            key: read[kind](key) for key in broker.scan_iter() if (kind := broker.type(key)) in read
        }
    return {job: key for key, value in values.items() for job in re.findall(r"job-\d+-", repr(value))}


def run_backlog(queue: str, directory: Path, *, has_rate: bool) -> Outcome:
    """Runs one supervised worker. Its broker is also the lock server."""
    runs = directory / f"{queue}-{'rate' if has_rate else 'plain'}.runs"
    runs.touch()
    with (
        contextlib.closing(Server(VALKEY, "--appendonly", "yes", "--appendfsync", "always")) as server,
        runs.with_suffix(".log").open("w") as log,
        contextlib.ExitStack() as workers,
    ):
        environment = os.environ | {
            "QUEUE": queue.removesuffix("-scheduler"),
            "BROKER": server.url,
            "RQ_REDIS_URL": server.url,
            "HAS_RATE": "1" if has_rate else "",
            "JOBS": str(JOBS),
            "RUNS": str(runs),
        }
        options: dict[str, Any] = {"env": environment, "cwd": HERE, "stdout": log, "stderr": log}
        publish = [*WORKERS[queue], "publish"] if queue == "bullmq" else [*PYTHON, "restart_app"]
        subprocess.run(publish, check=True, **options)
        worker, exits = workers.enter_context(process_group(WORKERS[queue], **options)), 0

        def supervise(seconds: float, until_finished: int = JOBS + 1) -> None:
            nonlocal worker, exits
            deadline = time.monotonic() + seconds
            while time.monotonic() < deadline and len(set(runs.read_text().split())) < until_finished:
                if worker.poll() is not None:
                    workers.close()
                    worker = workers.enter_context(process_group(WORKERS[queue], **options))
                    exits += 1
                time.sleep(0.1)

        supervise(60, until_finished=6)
        for _ in range(RESTARTS):
            supervise(UP_SECONDS)
            if not IS_CRASH:
                server.command("SHUTDOWN")
            server.kill()
            supervise(DOWN_SECONDS)
            server.start()
        restarted = time.monotonic()
        supervise(LATE_SECONDS, until_finished=JOBS)
        seconds, stored = round(time.monotonic() - restarted), stored_jobs(server)
        counts = Counter(runs.read_text().split())
        print("late:", {job: key for job, key in stored.items() if job not in counts}, file=log)
    late = len(stored.keys() - counts.keys())
    repeated = counts.total() - len(counts)
    return Outcome(len(counts), late, JOBS - len(counts) - late, repeated, exits, seconds)


@pytest.mark.full_load
def test_backlog_with_a_rate_finishes_through_ten_broker_restarts(tmp_path: Path) -> None:
    cases = [(queue, has_rate) for queue in WORKERS for has_rate in (True, False)]
    with ThreadPoolExecutor(len(cases)) as pool:
        outcomes = list(pool.map(lambda case: run_backlog(case[0], tmp_path, has_rate=case[1]), cases))
    for (queue, has_rate), outcome in zip(cases, outcomes, strict=True):
        print(f"{queue:13}{'rate' if has_rate else 'plain':6}{outcome}")
    for (queue, has_rate), outcome in zip(cases, outcomes, strict=True):
        if has_rate:
            assert outcome.lost == 0, queue
            # Each restart can interrupt the two running jobs, as in a plain queue.
            assert outcome.late <= 2 * RESTARTS, queue
