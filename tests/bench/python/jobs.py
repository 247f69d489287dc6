"""Measures the cost of a lock on the whole way of a Celery task: ``jobs.py [JOBS] [ROUNDS]``.

One caller publishes tasks with separate locks. One prefork worker then runs them, for 2 ms each. The
variants take turns in each round, so that all of them meet the same noise.
"""

from __future__ import annotations

import contextlib
import multiprocessing
import os
import statistics
import sys
import time
import warnings
from pathlib import Path
from typing import TYPE_CHECKING, Any

from celery import Celery, signals
from celery.exceptions import SecurityWarning
from quorlock import Client
from quorlock.integrations.celery import locked_task

sys.path.insert(0, str(Path(__file__).parents[3] / "tests/support/python"))

from servers import Servers

if TYPE_CHECKING:
    from multiprocessing.connection import Connection

SLOTS = 4
TICKET_TTL = 600
RETENTION = 3600
STALL_SECONDS = 60
BASELINE = "no lock"
VARIANTS = (BASELINE, "mutex ticket", "run-once ticket", "key")


def work(name: str) -> None:
    """Sleeps for the task's duration. The adapter reads ``name`` for the key."""
    del name
    time.sleep(0.002)


def create_app(broker: str, client: Client) -> Celery:
    """Returns an application with one task for each variant."""
    app = Celery(broker=broker, set_as_current=False)
    app.conf.update(task_acks_late=True, task_reject_on_worker_lost=True)
    bases = (app.Task, locked_task(client), locked_task(client), locked_task(client, key="{name}"))
    for variant, base in zip(VARIANTS, bases, strict=True):
        app.task(work, name=variant, base=base, shared=False)
    return app


def run_worker(broker: str, nodes: list[str], results: Connection) -> None:
    """Runs a worker, which sends the final state and time of each task to ``results``."""

    def on_finished(state: str, **_: Any) -> None:
        results.send((state, time.monotonic()))

    # Celery announces each shutdown on stdout, which has the table.
    os.dup2(os.open(os.devnull, os.O_WRONLY), 1)
    warnings.simplefilter("ignore", SecurityWarning)
    # The pool's processes share the pipe. A message this short is written atomically.
    signals.task_postrun.connect(on_finished)
    options = [f"--concurrency={SLOTS}", f"--hostname={os.getpid()}@localhost"]
    alone = ["--without-gossip", "--without-mingle", "--without-heartbeat"]
    create_app(broker, Client(nodes)).worker_main(["--quiet", "worker", *options, *alone])


def publish(app: Celery, client: Client, variant: str, name: str) -> None:
    """Publishes one task."""
    task = app.tasks[variant]
    if variant == "mutex ticket":
        task.lock_and_apply(name, (name,), ticket_ttl=TICKET_TTL)
    elif variant == "run-once ticket":
        task.lock_and_apply(client.once(name, RETENTION), (name,), ticket_ttl=TICKET_TTL)
    else:
        task.delay(name)


def drain(broker: str, nodes: list[str], jobs: int) -> float:
    """Runs the queued tasks, and returns how many finish per second. The worker's start is excluded."""
    context = multiprocessing.get_context("spawn")
    receiver, sender = context.Pipe(duplex=False)
    worker = context.Process(target=run_worker, args=(broker, nodes, sender))
    worker.start()
    times = []
    try:
        for _ in range(jobs):
            state, at = receiver.recv() if receiver.poll(STALL_SECONDS) else ("STALLED", 0)
            if state != "SUCCESS":
                sys.exit(f"a task ended in the state {state}")
            times.append(at)
    finally:
        worker.terminate()
        worker.join()
    return float((jobs - 1) / (max(times) - min(times)))


def compare(node_count: int, jobs: int, rounds: int) -> None:
    """Prints one table row for each variant."""
    rates: dict[str, list[tuple[float, float]]] = {variant: [] for variant in VARIANTS}
    with contextlib.ExitStack() as stack:
        broker, *nodes = stack.enter_context(Servers(node_count + 1)).urls
        client = stack.enter_context(Client(nodes))
        app = stack.enter_context(create_app(broker, client))
        for number in range(rounds):
            for variant in VARIANTS:
                # The first task opens the connections.
                publish(app, client, variant, f"{variant}:{number}")
                start = time.monotonic()
                for job in range(jobs):
                    publish(app, client, variant, f"{variant}:{number}:{job}")
                published = jobs / (time.monotonic() - start)
                rates[variant].append((published, drain(broker, nodes, jobs + 1)))
    for variant, measured in rates.items():
        cells = [str(node_count), variant]
        for step in (0, 1):
            pairs = zip(measured, rates[BASELINE], strict=True)
            cells.append(f"{statistics.median(rate[step] for rate in measured):.0f}")
            cells.append(f"{statistics.median(rate[step] / plain[step] for rate, plain in pairs):.2f}")
        print(f"| {' | '.join(cells)} |", flush=True)


def main() -> None:
    """Compares the variants on one and on three lock servers."""
    given = [int(argument) for argument in sys.argv[1:]]
    jobs, rounds = [*given, *(1000, 5)[len(given) :]]
    print("| Lock servers | Celery task | Publishing (jobs/s) | Ratio | Running (jobs/s) | Ratio |")
    print("|---|---|---|---|---|---|")
    for node_count in (1, 3):
        compare(node_count, jobs, rounds)


if __name__ == "__main__":
    main()
