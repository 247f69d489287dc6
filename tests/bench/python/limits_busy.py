"""Defines the loads of ``limits.py`` in which workers are never idle.

Each load also runs with a fixed requeue delay of 1 s, as a control. Jobs of negative customers are
the other work in the queue. Each of them has a separate key.
"""

from __future__ import annotations

from typing import NamedTuple

from limits_fleet import BULLMQ, CELERY, Case, Event, Job

CONTROL_DELAY = 1.0
RELATIVE_THROUGHPUT_MIN = 0.9
# A request may wait for one unused reservation of about 1 s, and for one running job.
REQUEST_WAIT_MAX = 1.5
HEADER = """\
| Queue | Load | Jobs per second | Of the control | Requeues per job | Wait of other customers \
| Longest wait of a request | Targets |
|---|---|---|---|---|---|---|---|"""


class Figures(NamedTuple):
    """The results of one run. Waits are in seconds."""

    jobs_per_second: float
    requeues: float
    other_wait: float
    request_wait: float


def with_other_work(jobs: list[Job], length: int, seconds: float, total: int) -> list[Job]:
    """Adds ``total`` jobs of other customers, of which ``length`` are unfinished at any time."""
    first, queue = len(jobs), jobs[0].queue
    return jobs + [
        Job(first + n, -1 - n, seconds, queue, follows=first + n - length if n >= length else None)
        for n in range(total)
    ]


def cases_of(queue: str) -> list[Case]:
    """Returns the loads that apply to every queue."""

    def backlog(count: int, seconds: float) -> list[Job]:
        return [Job(number, 0, seconds, queue) for number in range(count)]

    one, two = [queue], [queue] * 2
    stream = [Job(n, 0, 0.1, queue, after=max(0, n - 5) / 2) for n in range(40)]
    # If other jobs end together, requeued jobs start together, and the control is slow too.
    uneven = [
        job._replace(seconds=0.25 + job.number * 7 % 11 / 20) if job.customer < 0 else job
        for job in with_other_work(backlog(200, 0.1), 40, 0.5, 320)
    ]
    # Celery needs one process for each slot.
    slots, per_key, seconds = (200, 5, 1.0) if queue == BULLMQ else (16, 4, 0.2)
    many_keys = [Job(n, n // per_key, seconds, queue) for n in range(1500 * per_key)]
    return [
        # The queue wait is (length - slots) * seconds / slots.
        Case(one, "8s-queue", with_other_work(backlog(8, 0.2), 36, 1, 80), has_requests=True),
        Case(two, "long-jobs", with_other_work(backlog(12, 0.2), 16, 6, 24), has_requests=True),
        Case(two, "2s-queue", uneven),
        Case(two, "2s-queue-stream", with_other_work(stream, 40, 0.5, 320)),
        Case(one, "1500-keys", many_keys, slots),
    ]


def cases() -> list[Case]:
    """Returns all loads."""
    return cases_of(BULLMQ) + cases_of(CELERY)


def control_of(case: Case) -> Case:
    """Returns the same load with a fixed requeue delay."""
    return case._replace(busy_delay=CONTROL_DELAY)


def figures(case: Case, events: list[Event]) -> Figures:
    """Measures a run. Throughput counts only the time during which other work is queued."""
    published, starts, ends, requests, responses = (
        {event.job: event.time for event in events if event.kind == kind}
        for kind in ("publish", "start", "end", "request", "response")
    )
    own = {job.number for job in case.jobs if job.customer >= 0}
    others = [job.number for job in case.jobs if job.customer < 0]
    end = max(ends[n] for n in own)
    if others:
        end = min(end, max(starts[n] for n in others))
    deliveries = sum(event.kind == "delivery" and event.job in own for event in events)
    waits = sorted(starts[n] - published[n] for n in others) or [0.0]
    return Figures(
        sum(ends[n] <= end for n in own) / (end - min(starts.values())),
        deliveries / len(own) - 1,
        waits[len(waits) * 9 // 10],
        max((responses[n] - requests[n] for n in requests), default=0),
    )


def row(case: Case, events: list[Event], control_events: list[Event], broken: list[str]) -> str:
    """Returns the table row for a finished case. The control's figures are in parentheses."""
    default, control = figures(case, events), figures(case, control_events)
    relative = default.jobs_per_second / control.jobs_per_second
    targets = {
        "throughput": case.has_requests or relative >= RELATIVE_THROUGHPUT_MIN,
        "requests": default.request_wait <= REQUEST_WAIT_MAX,
    }
    missed = broken + [name for name, is_met in targets.items() if not is_met]
    cells = [
        case.title,
        f"{default.jobs_per_second:.2f} ({control.jobs_per_second:.2f})",
        f"{relative:.0%}",
        f"{default.requeues:.1f} ({control.requeues:.1f})",
        f"{default.other_wait:.1f} s ({control.other_wait:.1f} s)" if default.other_wait else "",
        f"{default.request_wait:.1f} s ({control.request_wait:.1f} s)" if case.has_requests else "",
        f"**missed: {', '.join(missed)}**" if missed else "met",
    ]
    return f"| {' | '.join(cells)} |"
