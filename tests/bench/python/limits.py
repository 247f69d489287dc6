"""Measures limits and rates per key in BullMQ and Celery workers, and prints Markdown tables.

A missed speed target is marked in the table. The exit status is 1 if a key exceeded its limit or a
job did not run exactly once.
"""

from __future__ import annotations

import argparse
import sys
from collections import Counter, defaultdict
from concurrent.futures import ThreadPoolExecutor

import limits_busy
import limits_calls
import limits_fairness
import limits_fleet
import limits_rates
import limits_sharing
from limits_fleet import BULLMQ, CELERY, LIMIT, Case, Event, Job

# The customer and the duration in seconds of each job, in the order of publishing.
LOADS = {
    "equal": [(0, 1.0)] * 30,
    "short": [(0, 0.05)] * 400,
    "slow-then-fast": [(0, 8.0)] * 2 + [(0, 0.05)] * 200,
    "uneven": [(0, 4.0 if number % 16 == 3 else 0.1) for number in range(80)],
    "four-backlogs": [(customer, 2.0) for customer in range(4) for _ in range(16)],
    "priority": [(0, 0.5)] * 60,
}
THROUGHPUT_MIN = {BULLMQ: 0.90, CELERY: 0.75}
SHORT_THROUGHPUT_MIN = {BULLMQ: 0.75, CELERY: 0.60}
WAIT_MAX = {BULLMQ: 0.1, CELERY: 1.0}
BULLMQ_REQUEUES_MAX = 1.5
URGENT, LOW = 1, 9
HEADER = """\
| Queue | Load | Throughput | Requeues per job | Wait of other customers \
| Jobs before the urgent job | Targets |
|---|---|---|---|---|---|---|"""


def case_of(queue: str, load: str) -> Case:
    """Returns a backlog, during which another customer publishes a job every 0.5 s."""
    priority = LOW if load == "priority" else 0
    jobs = [Job(number, *job, queue, priority) for number, job in enumerate(LOADS[load])]
    for tick in range(1, int(ideal_seconds(jobs) * 2)):
        jobs.append(Job(len(jobs), -tick, 0, queue, after=tick / 2))
    if priority:
        jobs.append(Job(len(jobs), 0, 0, queue, URGENT, after=2.25))
    return Case([queue] * 3, load, jobs)


def backlog_cases() -> list[Case]:
    """Returns a backlog of 1,000 Celery tasks, with the default delays and with a fixed delay."""
    jobs, workers = [Job(number, 0, 0.05, CELERY) for number in range(1000)], [CELERY] * 3
    return [
        Case(workers, "backlog", jobs),
        Case(workers, "backlog with 1 s delays", jobs, busy_delay=1),
    ]


def short_case() -> Case:
    """Returns a case of a few seconds, in which both languages compete for the same permits."""
    queues = [BULLMQ, CELERY]
    return Case(queues, "shared", [Job(n, n // 16, 0.2, queues[n % 2]) for n in range(20)])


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
    queue = case.workers[0]
    published, starts, ends = (
        {event.job: event.time for event in events if event.kind == kind}
        for kind in ("publish", "start", "end")
    )
    backlog = {job.number for job in case.jobs if not job.after}
    throughput = ideal_seconds(case.jobs) / (max(ends[n] for n in backlog) - min(starts.values()))
    deliveries = sum(event.kind == "delivery" and event.job in backlog for event in events)
    requeues = deliveries / len(backlog) - 1
    if case.load not in LOADS:
        broken = ", ".join(violations(case, events))
        return f"| {case.title} | {throughput:.1%} | {requeues:.1f} | | | {broken} |"
    waits = sorted(starts[job.number] - published[job.number] for job in case.jobs if job.customer < 0)
    wait = waits[len(waits) * 9 // 10]
    urgent = [job.number for job in case.jobs if job.priority == URGENT]
    ahead = sum(published[job] < starts[n] < starts[job] for job in urgent for n in backlog)
    is_short = case.load in ("short", "slow-then-fast")
    targets = {
        "throughput": throughput >= (SHORT_THROUGHPUT_MIN if is_short else THROUGHPUT_MIN)[queue],
        "requeues": queue != BULLMQ or requeues <= BULLMQ_REQUEUES_MAX,
        "wait": wait <= WAIT_MAX[queue],
        "urgent job": queue != BULLMQ or ahead <= LIMIT + len(case.workers),
    }
    missed = violations(case, events) + [name for name, is_met in targets.items() if not is_met]
    cells = [
        case.title,
        f"{throughput:.1%}",
        f"{requeues:.1f}",
        f"{wait * 1000:.0f} ms",
        str(ahead) if urgent else "",
        f"**missed: {', '.join(missed)}**" if missed else "met",
    ]
    return f"| {' | '.join(cells)} |"


def check_short_case() -> None:
    """Runs the short case, and exits with status 1 if it broke a rule."""
    case = short_case()
    if found := violations(case, limits_fleet.run(case)):
        sys.exit(f"limits per key: {', '.join(found)}")
    print(f"BullMQ and Celery ran {len(case.jobs)} jobs once each, at most {LIMIT} per key")


def measure_rates(batches: list[list[limits_rates.Case]]) -> bool:
    """Prints the table of rates. Returns false if a case broke a rule."""
    is_correct = True
    print(f"\n{limits_rates.HEADER}", flush=True)
    for batch in filter(None, batches):
        with ThreadPoolExecutor(len(batch)) as pool:
            for case, events in zip(batch, pool.map(limits_rates.run, batch), strict=True):
                broken = limits_rates.violations(case, events)
                print(limits_rates.row(case, events, broken), flush=True)
                is_correct &= not broken
    return is_correct


def measure_sharing(cases: list[limits_sharing.Case]) -> bool:
    """Prints the table of callers that share a rate. Returns false if a case broke a rule."""
    is_correct = True
    print(f"\n{limits_sharing.HEADER}", flush=True)
    with ThreadPoolExecutor(len(cases)) as pool:
        for case, events in zip(cases, pool.map(limits_sharing.run, cases), strict=True):
            broken = limits_rates.violations(case.load, events)
            print(limits_sharing.row(case, events, broken), flush=True)
            is_correct &= not broken
    return is_correct


def main() -> None:
    """Runs the cases that the arguments select."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("words", nargs="*", help="run only the rows that contain all these words")
    parser.add_argument("--parallel", type=int, default=1, help="cases that run concurrently")
    parser.add_argument("--short", action="store_true", help="check only counts, in a few seconds")
    parser.add_argument("--backlog", type=int, default=500, help="jobs in each row of a rate")
    arguments = parser.parse_args()
    if arguments.short:
        check_short_case()
        return
    words = set(" ".join(arguments.words).split())
    cases = [case_of(queue, load) for queue in (BULLMQ, CELERY) for load in LOADS] + backlog_cases()
    cases = [case for case in cases if words <= set(case.title.split())]
    busy = [case for case in limits_busy.cases() if words <= set(case.title.split())]
    fairness = [case for case in limits_fairness.cases() if words <= set(case.title.split())]
    rates = [
        [case for case in batch if words <= set(case.title.split()) and case.backlog > case.limit]
        for batch in limits_rates.batches(arguments.backlog)
    ]
    sharing = [
        case for case in limits_sharing.cases(arguments.backlog) if words <= set(case.title.split())
    ]
    has_calls = words <= set(limits_calls.TITLE.split())
    if not any([cases, busy, fairness, *rates, sharing, has_calls]):
        parser.error("no row contains all these words")
    is_correct = True
    with ThreadPoolExecutor(arguments.parallel) as pool:
        if cases:
            print(HEADER, flush=True)
        for case, events in zip(cases, pool.map(limits_fleet.run, cases), strict=True):
            print(row(case, events), flush=True)
            is_correct &= not violations(case, events)
        if busy:
            print(f"\n{limits_busy.HEADER}", flush=True)
        for case in busy:
            events, control = pool.map(limits_fleet.run, [case, limits_busy.control_of(case)])
            broken = violations(case, events) + violations(case, control)
            print(limits_busy.row(case, events, control, broken), flush=True)
            is_correct &= not broken
        if fairness:
            print(f"\n{limits_fairness.HEADER}", flush=True)
        for case, events in zip(fairness, pool.map(limits_fleet.run, fairness), strict=True):
            broken = violations(case, events)
            print(limits_fairness.row(case, events, broken), flush=True)
            is_correct &= not broken
    if any(rates):
        is_correct &= measure_rates(rates)
    if sharing:
        is_correct &= measure_sharing(sharing)
    if has_calls:
        print(f"\n{limits_calls.HEADER}", *limits_calls.rows(arguments.backlog), sep="\n")
    sys.exit(0 if is_correct else 1)


if __name__ == "__main__":
    main()
