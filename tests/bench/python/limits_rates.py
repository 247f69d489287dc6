"""Defines the loads of ``limits.py`` in which a backlog waits for a rate, and runs them.

The controls are ``limits`` in Celery and rate-limiter-flexible in BullMQ. Neither library knows a
job's position, so a rejected job returns when the window has room, plus a random delay. The workers
count the waiting jobs in Redis, so that this delay shrinks with the backlog.
"""

from __future__ import annotations

import bisect
import contextlib
import json
import subprocess
import sys
import tempfile
import threading
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from limits_fleet import BULLMQ, CELERY, HERE, LIMIT, Event, wait_for
from process_groups import process_group
from servers import Servers

if TYPE_CHECKING:
    from collections.abc import Generator

QUORLOCK, LIMITS, FLEXIBLE = "Quorlock", "limits", "rate-limiter-flexible"
COMMANDS = {
    BULLMQ: ["node", str(HERE.parent / "node" / "rates-worker.mjs")],
    # Without -P, `limits.py` in the worker's directory would hide the library of that name.
    CELERY: [sys.executable, "-P", str(HERE / "rates_worker.py")],
}
WORKERS, SLOTS, JOB_SECONDS = 2, 4, 0.1
# A control's longest random delay, as a share of the time that the waiting jobs need. A longer delay
# saves requeues, but at 0.5 the unused rate reaches the 8% that Quorlock's target allows.
JITTER = 0.4
SHARE_MIN, SHARE_WITH_LOCKS_MIN, REQUEUES_MAX = 0.92, 0.85, 2.5
HEADER = """\
| Queue | Limiter | Rate | Most starts in any period | Share of the allowed rate | Requeues per job \
| Targets |
|---|---|---|---|---|---|---|"""

# Starting workers keeps the cores busy, so concurrent cases start one after another.
_starting = threading.Lock()


class Case(NamedTuple):
    """One row of the table. ``per`` is in seconds."""

    queue: str
    backlog: int
    limit: int = 5
    per: float = 1
    limiter: str = QUORLOCK
    # Whether each job also needs a permit of one key, and has the ticket of a run-once lock.
    has_locks: bool = False
    has_jitter: bool = False
    # The number of jobs that a second tenant publishes during the backlog, one every two periods.
    # If there are any, each job has a ticket that names its tenant.
    others: int = 0

    @property
    def title(self) -> str:
        """The words that select the row."""
        return (
            f"rate {self.queue} {self.limiter} {self.limit}/{self.per:g}" + " tickets" * self.has_locks
        )

    @property
    def ideal_seconds(self) -> float:
        """The shortest time from the first start to the last start that the limits allow."""
        periods, rest = divmod(self.backlog - 1, self.limit)
        return periods * self.per + rest // (LIMIT if self.has_locks else WORKERS * SLOTS) * JOB_SECONDS


def batches(backlog: int) -> list[list[Case]]:
    """Returns all loads. The loads of one batch mostly sleep, so they can run concurrently."""
    plain = [Case(queue, backlog) for queue in (BULLMQ, CELERY)]

    def at(limit: int, per: float) -> list[Case]:
        return [case._replace(limit=limit, per=per) for case in plain]

    controls = [
        Case(BULLMQ, backlog, limiter=FLEXIBLE),
        Case(BULLMQ, backlog, limiter=FLEXIBLE, has_jitter=True),
        # The moving window is exact with any delay, so this control gains nothing without jitter.
        Case(CELERY, backlog, limiter=LIMITS, has_jitter=True),
    ]
    with_locks = [case._replace(has_locks=True) for case in plain]
    return [controls, plain + with_locks + at(13, 2) + at(70, 10), at(40, 1)]


def run(case: Case) -> list[Event]:
    """Returns the events of a case when all its jobs have ended."""
    with running(case) as fleet:
        return fleet.finish()


class Fleet(NamedTuple):
    """The lock servers and the processes of a running case."""

    jobs: int
    nodes: list[str]
    events: Path
    processes: list[subprocess.Popen[bytes]]

    def finish(self) -> list[Event]:
        """Waits until all jobs have ended, and returns their events."""
        return wait_for("end", self.jobs, self.events, self.processes)


@contextlib.contextmanager
def running(case: Case) -> Generator[Fleet]:
    """Publishes the backlog on the case's own servers, and then starts the workers."""
    with contextlib.ExitStack() as stack:
        broker, *nodes = stack.enter_context(Servers(4)).urls
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        events, log = directory / "events", directory / "log"
        events.touch()
        settings = {
            "brokerPort": int(broker.rpartition(":")[2]),
            "nodes": nodes,
            "events": str(events),
            "peers": str(HERE.parents[2] / "target/rate-peers"),
            "backlog": case.backlog,
            "others": case.others,
            "slots": SLOTS,
            "seconds": JOB_SECONDS,
            "limit": case.limit,
            "per": case.per,
            "permits": LIMIT if case.has_locks else None,
            "isControl": case.limiter != QUORLOCK,
            "jitterPerJob": JITTER * case.per / case.limit * case.has_jitter,
        }
        command = [*COMMANDS[case.queue], json.dumps(settings)]
        output = stack.enter_context(log.open("ab"))
        try:
            with _starting:
                subprocess.run([*command, "publish"], stdout=output, stderr=output, check=True)
                workers = [
                    stack.enter_context(process_group([*command, "work"], stdout=output, stderr=output))
                    for _ in range(WORKERS)
                ]
                wait_for("ready", WORKERS, events, workers)
            if case.others:
                subprocess.run([*command, "others"], stdout=output, stderr=output, check=True)
            yield Fleet(case.backlog + case.others, nodes, events, workers)
        except (RuntimeError, subprocess.CalledProcessError) as error:
            raise RuntimeError(f"{error}. Output of the workers:\n{log.read_text()}") from None


def violations(case: Case, events: list[Event]) -> list[str]:
    """Returns the broken rules. No rule depends on the speed of the machine."""
    started = sorted(event.job for event in events if event.kind == "start")
    return ["a job did not run exactly once"] * (started != list(range(case.backlog + case.others)))


def most_starts(starts: list[float], per: float) -> int:
    """Returns the largest number of the sorted ``starts`` in any period of ``per`` seconds."""
    return max(bisect.bisect_left(starts, start + per) - index for index, start in enumerate(starts))


def row(case: Case, events: list[Event], broken: list[str]) -> str:
    """Returns the table row for a finished case."""
    starts = sorted(event.time for event in events if event.kind == "start")
    most = most_starts(starts, case.per)
    share = case.ideal_seconds / (starts[-1] - starts[0])
    requeues = sum(event.kind == "delivery" for event in events) / case.backlog - 1
    targets = {
        "starts": most <= case.limit,
        "share": share >= (SHARE_WITH_LOCKS_MIN if case.has_locks else SHARE_MIN),
        "requeues": requeues <= REQUEUES_MAX,
    }
    is_control = case.limiter != QUORLOCK
    missed = broken + [name for name, is_met in targets.items() if not is_met and not is_control]
    cells = [
        case.queue,
        case.limiter + " with `limit` and tickets" * case.has_locks + " with jitter" * case.has_jitter,
        f"{case.limit} in {case.per:g} s",
        str(most),
        f"{share:.1%}",
        f"{requeues:.1f}",
        f"**missed: {', '.join(missed)}**" if missed else "control" if is_control else "met",
    ]
    return f"| {' | '.join(cells)} |"
