"""Defines the loads of ``limits.py`` in which one group of jobs could starve another."""

from __future__ import annotations

import itertools

from limits_fleet import BULLMQ, CELERY, Case, Event, Job

SLOW_WORKERS, SHARED_KEY = "slow-workers", "shared-key"
# Other customers' jobs that are published after this time must start promptly.
RECOVERY_SECONDS = 60
# The second figure is the longest gap between Celery tasks that share a key with BullMQ jobs of 1 s.
WAIT_MAX = {SLOW_WORKERS: 3.0, SHARED_KEY: 9.0}
HEADER = """\
| Queue | Load | Duration | Longest wait | Targets |
|---|---|---|---|---|"""


def cases() -> list[Case]:
    """Returns all loads."""
    backlog = [Job(n, 0, 0.4, CELERY) for n in range(600)]
    others = [Job(600 + n, -1 - n, 0, CELERY, after=2 * n + 2) for n in range(55)]
    chains = [Job(n, 0, 1, BULLMQ, follows=n - 8 if n >= 8 else None) for n in range(70)]
    tasks = [Job(70 + n, 0, 0.1, CELERY, after=2) for n in range(6)]
    return [
        # The worker handles about 20 deliveries per second, so one pass takes at least 30 s.
        Case([CELERY], SLOW_WORKERS, backlog + others, slots=6, overhead=0.2),
        Case([BULLMQ, BULLMQ, CELERY], SHARED_KEY, chains + tasks),
    ]


def longest_wait(case: Case, events: list[Event]) -> float:
    """Returns the wait of other customers after the recovery time, or a queue's wait for the key."""
    published, starts = (
        {event.job: event.time for event in events if event.kind == kind}
        for kind in ("publish", "start")
    )
    if case.load == SLOW_WORKERS:
        later = [job.number for job in case.jobs if job.after >= RECOVERY_SECONDS]
        return max(starts[n] - published[n] for n in later)
    gaps: list[float] = []
    for queue in (BULLMQ, CELERY):
        own = [job.number for job in case.jobs if job.queue == queue]
        times = [published[own[0]], *sorted(starts[n] for n in own)]
        gaps += [after - before for before, after in itertools.pairwise(times)]
    return max(gaps)


def row(case: Case, events: list[Event], broken: list[str]) -> str:
    """Returns the table row for a finished case."""
    times = [event.time for event in events if event.kind in ("start", "end")]
    wait = longest_wait(case, events)
    missed = broken + ["wait"] * (wait > WAIT_MAX[case.load])
    targets = f"**missed: {', '.join(missed)}**" if missed else "met"
    return f"| {case.title} | {max(times) - min(times):.0f} s | {wait:.1f} s | {targets} |"
