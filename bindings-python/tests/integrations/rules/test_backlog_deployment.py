"""A rolling deployment replaces every worker process while a key has a backlog.

The deployment of Celery also replaces every APScheduler replica, during one long firing.
"""

from __future__ import annotations

import contextlib
import itertools
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest
import redis
from celery_copies import copied_by_celery
from polling import wait_until
from process_groups import kill_group, process_group
from quorlock import Client
from servers import Servers

if TYPE_CHECKING:
    import subprocess

QUEUES = ("celery", "rq", "arq", "dramatiq")
JOBS = 8
TIMEOUT = 60


def check_runs(records: Any, stopped: set[int]) -> None:
    """Waits for the backlog. Checks that no runs overlap, and that Quorlock adds and loses no run."""
    events: list[str] = []
    jobs: list[int] = []

    def have_finished() -> bool:
        nonlocal events, jobs
        # A copy can arrive at any time, so one transaction reads both lists.
        events, deliveries = (
            records.pipeline().lrange("events", 0, -1).lrange("deliveries", 0, -1).execute()
        )
        copies, tags = copied_by_celery(deliveries, stopped), {each.split()[0] for each in deliveries}
        assert len(tags) + len(copies) == len(deliveries), f"no shutdown explains a copy: {deliveries}"
        jobs = sorted([*range(JOBS), *copies])
        return len(events) >= 2 * len(jobs)

    wait_until("all jobs finish", have_finished, TIMEOUT)
    assert [event.split()[0] for event in events] == ["start", "end"] * len(jobs)
    assert sorted(int(event.split()[1]) for event in events[1::2]) == jobs


def deploy(queue: str) -> None:
    with Servers(1) as servers, contextlib.ExitStack() as cleanup:
        url = servers.urls[0]
        records: Any = cleanup.enter_context(redis.Redis.from_url(url, decode_responses=True))

        def events() -> list[list[str]]:
            return [event.split() for event in records.lrange("events", 0, -1)]

        def start(jobs: int = 0, kind: str = queue) -> subprocess.Popen[bytes]:
            script = str(Path(__file__).with_name("backlog_worker.py"))
            worker = cleanup.enter_context(
                process_group([sys.executable, script, kind, url, str(jobs)])
            )
            wait_until("the worker is ready", lambda: records.sismember("ready", worker.pid), TIMEOUT)
            return worker

        def replace(worker: subprocess.Popen[bytes]) -> None:
            def has_exited() -> bool:
                # Only this worker's jobs may end, so that the backlog outlasts the deployment.
                kind, number, pid = events()[-1]
                if kind == "start" and int(pid) == worker.pid:
                    records.sadd("allowed", number)
                return worker.poll() is not None

            worker.terminate()
            wait_until("the worker exits", has_exited, TIMEOUT)
            start()

        def firings() -> list[list[str]]:
            return [event.split(maxsplit=2) for event in records.lrange("firings", 0, -1)]

        def replace_replica(replica: subprocess.Popen[bytes]) -> None:
            before = firings()
            replica.terminate()
            if int(before[-1][1]) == replica.pid:
                # The job outlasts the grace period. No other run may start until the runner is killed.
                assert replica.poll() is None
                assert firings() == before
                kill_group(replica)
                wait_until("another firing is recorded", lambda: len(firings()) > len(before), TIMEOUT)
            else:
                assert replica.wait(TIMEOUT) == 0
            start(kind="apscheduler")

        replicas = []
        if queue == "celery":
            replicas.append(start(1, "apscheduler"))
            wait_until("a firing starts", firings, TIMEOUT)
            # The standby is replaced first, so only a replica whose timer never fired can take over.
            replicas.insert(0, start(kind="apscheduler"))
        old = [start(JOBS), start()]
        wait_until(
            "a job starts and a line forms", lambda: events() and records.keys("*:turns"), TIMEOUT
        )
        for worker, replica in itertools.zip_longest(old, replicas):
            replace(worker)
            if replica is not None:
                replace_replica(replica)
        assert len(events()) < 2 * JOBS
        records.sadd("allowed", *range(JOBS))
        check_runs(records, {worker.pid for worker in old})
        if replicas:
            records.set("firing-may-end", 1)
            schedule = cleanup.enter_context(Client([url])).schedule("report")
            wait_until(
                "the run succeeds",
                lambda: (run := schedule.last_run()) and run.outcome == "succeeded",
                TIMEOUT,
            )
            kinds, pids, due_times = zip(*firings(), strict=True)
            assert kinds == ("start", "start", "end")
            assert pids[0] != pids[1] == pids[2]
            assert len(set(due_times)) == 1


@pytest.mark.long("fleet of workers")
def test_quorlock_neither_loses_nor_repeats_a_job_and_no_jobs_overlap() -> None:
    # The deployments mostly wait, so they run concurrently.
    with ThreadPoolExecutor(len(QUEUES)) as pool:
        deployments = {queue: pool.submit(deploy, queue) for queue in QUEUES}
    for queue, deployment in deployments.items():
        if error := deployment.exception():
            raise AssertionError(f"the deployment of {queue} failed") from error
