"""A rolling deployment of Celery repeats and fails no more work with Quorlock than without it.

Two prefork workers are replaced in turn. Each receives SIGTERM while it runs jobs of 8 and 25 s, and
while jobs of 0.3 s wait in the queue. All modes run concurrently, each with a separate server.

Celery itself sometimes executes a message twice in a warm shutdown, so those repeats are not
compared between modes. A ticket must prevent them too.
"""

from __future__ import annotations

import contextlib
import sys
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from typing import TYPE_CHECKING, NamedTuple

import celery_shop
import pytest
from celery_copies import copied_by_celery
from celery_shop import MODES, Shop
from polling import wait_until
from process_groups import process_group
from servers import Servers

if TYPE_CHECKING:
    import subprocess
    from collections.abc import Callable
    from pathlib import Path

# More than the workers prefetch, so that jobs also wait in the broker.
STANDING_JOBS = 60
CUSTOMERS = 20
TIMEOUT_SECONDS = 60


class Result(NamedTuple):
    """The number of jobs in one deployment, and the work that went wrong."""

    jobs: int
    repeated: int
    #: The repeats that no copy by Celery explains.
    unexplained: int
    failed: int
    unfinished: int


def deploy(mode: str, log_path: Path) -> Result:
    with Servers(1) as servers, contextlib.ExitStack() as cleanup, log_path.open("w") as log:
        shop = cleanup.enter_context(contextlib.closing(Shop(mode, servers.urls[0])))
        records = shop.records
        jobs = 0

        def publish(customer: str, seconds: float, queue: str = "celery") -> int:
            nonlocal jobs
            jobs += 1
            shop.publish(jobs, customer, seconds, queue)
            return jobs

        def pending() -> int:
            return int(jobs - records.scard("completed") - records.llen("failures"))

        def under_load(description: str, condition: Callable[[], object]) -> None:
            def refill_and_check() -> object:
                time.sleep(0.1)
                for _ in range(STANDING_JOBS - pending()):
                    publish(str(jobs % CUSTOMERS), 0.3)
                return condition()

            wait_until(f"{description} ({mode})", refill_and_check, TIMEOUT_SECONDS)

        def start(queue: str) -> subprocess.Popen[bytes]:
            command = [sys.executable, celery_shop.__file__, mode, servers.urls[0], queue]
            worker = cleanup.enter_context(process_group(command, stdout=log, stderr=log))
            under_load("the worker is ready", lambda: records.sismember("ready", worker.pid))
            return worker

        def replace(queue: str, worker: subprocess.Popen[bytes]) -> None:
            # Only this worker consumes `queue`, so both long jobs run here.
            long_jobs = [publish(f"{queue}-{seconds}", seconds, queue) for seconds in (25, 8)]
            under_load("the long jobs start", lambda: all(records.hmget("starts", long_jobs)))
            # With a key or a limit, these jobs compete with the draining worker for its locks.
            for seconds in (25, 8) * 3:
                publish(f"{queue}-{seconds}", 0.3)
            under_load("jobs wait in the broker", lambda: records.llen("celery"))
            assert not any(records.smismember("completed", long_jobs))
            worker.terminate()
            records.sadd("draining", worker.pid)
            start(queue)
            under_load("the worker exits", lambda: worker.poll() is not None)
            assert worker.returncode == 0

        old = {queue: start(queue) for queue in ("first", "second")}
        for queue, worker in old.items():
            replace(queue, worker)

        # A repeat can still be queued after every job has completed once.
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while time.monotonic() < deadline and (
            pending() > 0 or records.exists("celery", "first", "second", "unacked")
        ):
            time.sleep(0.1)
        repeats = Counter({int(job): int(runs) - 1 for job, runs in records.hgetall("starts").items()})
        stopped = {worker.pid for worker in old.values()}
        unexplained = repeats - Counter(copied_by_celery(records.lrange("deliveries", 0, -1), stopped))
        failed, unfinished = records.llen("failures"), max(0, pending())
        return Result(jobs, repeats.total(), unexplained.total(), failed, unfinished)


@pytest.fixture(scope="module")
def results(tmp_path_factory: pytest.TempPathFactory) -> dict[str, Result]:
    modes, logs = ["plain", *MODES], tmp_path_factory.mktemp("workers")
    print(f"\nworker logs: {logs}")
    with ThreadPoolExecutor(len(modes)) as pool:
        deployments = {mode: pool.submit(deploy, mode, logs / f"{mode}.log") for mode in modes}
    results = {mode: deployment.result() for mode, deployment in deployments.items()}
    for mode, result in results.items():
        print(f"{mode:16} {result}")
    return results


def is_worse(result: Result, plain: Result) -> bool:
    return (
        result.unexplained > plain.unexplained
        or result.failed > plain.failed
        or result.unfinished > plain.unfinished
    )


@pytest.mark.parametrize("mode", [mode for mode in MODES if mode != "injected bug"])
def test_deployment_is_no_worse_than_with_plain_celery(results: dict[str, Result], mode: str) -> None:
    assert not is_worse(results[mode], results["plain"])


@pytest.mark.parametrize("mode", ["ticket", "run-once ticket"])
def test_ticket_also_prevents_the_repeats_of_celery(results: dict[str, Result], mode: str) -> None:
    assert results[mode].repeated == 0


def test_only_a_message_that_a_stopped_worker_has_restored_is_a_copy_by_celery() -> None:
    restored, requeued = ["a 1 10", "a 1 20"], ["b 2 10", "c 2 20"]
    by_the_same_worker, by_a_running_worker = ["d 3 10", "d 3 10"], ["e 4 20", "e 4 10"]
    deliveries = [*restored, *requeued, *by_the_same_worker, *by_a_running_worker]
    assert copied_by_celery(deliveries, stopped={10}) == [1]


def test_client_that_closes_while_its_worker_drains_is_detected(results: dict[str, Result]) -> None:
    assert is_worse(results["injected bug"], results["plain"])
