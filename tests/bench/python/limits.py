"""Measures limits per key in BullMQ and Celery workers, and prints a Markdown table.

A missed speed target is marked in the table. The exit status is 1 if a key exceeded its limit or a
job did not run exactly once.
"""

from __future__ import annotations

import argparse
import random
import sys
from collections import Counter, defaultdict
from concurrent.futures import ThreadPoolExecutor
from typing import NamedTuple

import limits_fleet
from limits_fleet import BULLMQ, CELERY, LIMIT, Event, Job

MIXED, BURSTS, ONE_BIG = "mixed", "bursts", "one big"
# The customer of each job, in the order of publishing.
LOADS = {
    MIXED: [customer for _ in range(40) for customer in range(8)],
    BURSTS: [customer for customer in range(8) for _ in range(40)],
    ONE_BIG: [0] * 100 + list(range(1, 41)),
}
THROUGHPUT_MIN = {BULLMQ: 0.90, CELERY: 0.75}
REQUEUES_MAX = 4
HEADER = """\
| Queue | Load | Job lengths | Most jobs per key | Throughput | Requeues per job \
| Small customers done | Targets |
|---|---|---|---|---|---|---|---|"""


class Case(NamedTuple):
    """One row of the table. ``workers`` has the queue of each worker."""

    workers: list[str]
    load: str
    lengths: str
    jobs: list[Job]
    slots: int = 8

    @property
    def title(self) -> str:
        """The first three cells of the row."""
        return f"{' and '.join(sorted(set(self.workers)))} | {self.load} | {self.lengths}"


def jobs_of(customers: list[int], queues: list[str], seconds: list[float]) -> list[Job]:
    """Returns the jobs of a load. The jobs of each customer alternate between ``queues``."""
    counts: Counter[int] = Counter()
    jobs = []
    for number, customer in enumerate(customers):
        jobs.append(Job(number, customer, seconds[number], queues[counts[customer] % len(queues)]))
        counts[customer] += 1
    return jobs


def all_cases(seed: int) -> list[Case]:
    """Returns each load and job length for each queue, and one case with both queues."""
    count, generator = max(map(len, LOADS.values())), random.Random(seed)
    lengths = {
        "equal": [1.0] * count,
        "unequal": [generator.uniform(0.2, 1.8) for _ in range(count)],
    }
    cases = [
        Case([queue] * 3, load, name, jobs_of(customers, [queue], seconds))
        for queue in (BULLMQ, CELERY)
        for load, customers in LOADS.items()
        for name, seconds in lengths.items()
    ]
    shared = jobs_of(LOADS[MIXED], [BULLMQ, CELERY], lengths["unequal"])
    return [*cases, Case([BULLMQ, CELERY] * 2, MIXED, "unequal", shared)]


def short_case() -> Case:
    """Returns a case of a few seconds, in which both languages compete for the same permits."""
    jobs = jobs_of([0] * 16 + [1] * 4, [BULLMQ, CELERY], [0.2] * 20)
    return Case([BULLMQ, CELERY], "short", "equal", jobs, slots=4)


def max_concurrency(jobs: list[Job], events: list[Event]) -> int:
    """Returns the largest number of jobs of one customer that ran concurrently."""
    running: Counter[int] = Counter()
    most = 0
    for event in events:
        if event.kind in ("start", "end"):
            customer = jobs[event.job].customer
            running[customer] += 1 if event.kind == "start" else -1
            most = max(most, running[customer])
    return most


def violations(case: Case, events: list[Event]) -> list[str]:
    """Returns the broken rules. No rule depends on the speed of the machine."""
    found = []
    if max_concurrency(case.jobs, events) > LIMIT:
        found.append("limit exceeded")
    started = sorted((event.job, event.queue) for event in events if event.kind == "start")
    if started != [(job.number, job.queue) for job in case.jobs]:
        found.append("a job did not run exactly once in its queue")
    return found


def ideal_seconds(jobs: list[Job]) -> float:
    """Returns how long the busiest customer needs if its permits are never idle."""
    totals: defaultdict[int, float] = defaultdict(float)
    for job in jobs:
        totals[job.customer] += job.seconds
    return max(totals.values()) / LIMIT


def row(case: Case, events: list[Event]) -> str:
    """Returns the table row for a finished case."""
    jobs = case.jobs
    first = min(event.time for event in events if event.kind == "start")
    ends = {event.job: event.time - first for event in events if event.kind == "end"}
    throughput = ideal_seconds(jobs) / max(ends.values())
    requeues = sum(event.kind == "delivery" for event in events) / len(jobs) - 1
    small = max(ends[job.number] for job in jobs if job.customer != 0)
    target = min(THROUGHPUT_MIN[queue] for queue in case.workers)
    missed = violations(case, events)
    if throughput < target:
        missed.append(f"throughput below {target:.0%}")
    if requeues > REQUEUES_MAX:
        missed.append(f"more than {REQUEUES_MAX} requeues")
    cells = [
        case.title,
        str(max_concurrency(jobs, events)),
        f"{throughput:.1%}",
        f"{requeues:.1f}",
        f"{small:.1f} s" if case.load == ONE_BIG else "",
        f"**missed: {', '.join(missed)}**" if missed else "met",
    ]
    return f"| {' | '.join(cells)} |"


def run(case: Case) -> list[Event]:
    """Runs a case on its own servers and workers."""
    return limits_fleet.run(case.jobs, case.workers, case.slots)


def check_short_case() -> None:
    """Runs the short case, and exits with status 1 if it broke a rule."""
    case = short_case()
    if found := violations(case, run(case)):
        sys.exit(f"limits per key: {', '.join(found)}")
    print(f"BullMQ and Celery ran {len(case.jobs)} jobs once each, at most {LIMIT} per key")


def main() -> None:
    """Runs the cases that the arguments select."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("words", nargs="*", help="run only the rows that contain all these words")
    parser.add_argument("--parallel", type=int, default=1, help="cases that run concurrently")
    parser.add_argument("--seed", type=int, default=1, help="seed of the unequal job lengths")
    parser.add_argument("--short", action="store_true", help="check only counts, in a few seconds")
    arguments = parser.parse_args()
    if arguments.short:
        check_short_case()
        return
    words = set(" ".join(arguments.words).split())
    cases = [case for case in all_cases(arguments.seed) if words <= set(case.title.split())]
    if not cases:
        parser.error("no row contains all these words")
    print(HEADER, flush=True)
    is_correct = True
    with ThreadPoolExecutor(arguments.parallel) as pool:
        for case, events in zip(cases, pool.map(run, cases), strict=True):
            print(row(case, events), flush=True)
            is_correct &= not violations(case, events)
    sys.exit(0 if is_correct else 1)


if __name__ == "__main__":
    main()
