"""Defines the loads of ``limits.py`` in which a second caller shares a rate with a backlog."""

from __future__ import annotations

import statistics
import time
from concurrent.futures import ThreadPoolExecutor
from typing import NamedTuple

import limits_rates
from limits_fleet import BULLMQ, CELERY, Event
from quorlock import Client, LockTimeoutError

MEDIAN_WAIT_MAX = 5.0
# The `wait` of a plain call in seconds, as in docs/tasks/limit-a-rate.md.
CALL_WAIT = 5
HEADER = """\
| Queue of the backlog | Second caller | Median wait | Longest wait | Failed \
| Share of the allowed rate | Requeues per job | Targets |
|---|---|---|---|---|---|---|---|"""


class Case(NamedTuple):
    """One row of the table."""

    load: limits_rates.Case
    # The number of plain calls, one in each period.
    calls: int = 0

    @property
    def caller(self) -> str:
        """The kind of the second caller."""
        tenant = "Small tenant, by `key`" if self.load.has_locks else "Small tenant, by ticket"
        return "Plain calls" if self.calls else tenant

    @property
    def title(self) -> str:
        """The words that select the row. The word `calls` alone selects the costs of a call."""
        return f"rate shared {self.load.queue} {'plain' if self.calls else 'tenant'}"


def cases(backlog: int) -> list[Case]:
    """Returns all loads. Each has half of ``backlog``, and its second caller stops before its end."""
    loads = [limits_rates.Case(queue, backlog // 2) for queue in (BULLMQ, CELERY)]
    periods = max(2, backlog * 3 // 50)
    tenants = [
        Case(load._replace(has_locks=has_locks, others=periods // 2))
        for has_locks in (False, True)
        for load in loads
    ]
    return tenants + [Case(load, calls=periods) for load in loads]


def run(case: Case) -> list[Event]:
    """Returns the events of the jobs, and a request and a response or timeout for each plain call."""
    load = case.load
    events: list[Event] = []
    with (
        limits_rates.running(load) as fleet,
        Client(fleet.nodes, node_timeout=1, connect_timeout=5) as client,
        ThreadPoolExecutor(max(1, case.calls)) as pool,
    ):

        def call(number: int) -> None:
            time.sleep((number + 1) * load.per)
            events.append(Event("request", number, "", time.monotonic()))
            try:
                client.rate("api", load.limit, per=load.per).acquire(wait=CALL_WAIT)
            except LockTimeoutError:
                events.append(Event("timeout", number, "", time.monotonic()))
            else:
                events.append(Event("response", number, "", time.monotonic()))

        list(pool.map(call, range(case.calls)))
        return events + fleet.finish()


def row(case: Case, events: list[Event], broken: list[str]) -> str:
    """Returns the table row for a finished case."""
    load = case.load
    asked, served = (
        {event.job: event.time for event in events if event.kind == kind}
        for kind in (("request", "response") if case.calls else ("publish", "start"))
    )
    waits = [served[number] - at for number, at in asked.items() if number in served]
    median, failed = statistics.median(waits or [0]), len(asked) - len(waits)
    starts = sorted(event.time for event in events if event.kind in ("start", "response"))
    share = load._replace(backlog=len(starts)).ideal_seconds / (starts[-1] - starts[0])
    requeues = sum(event.kind == "delivery" for event in events) / (load.backlog + load.others) - 1
    targets = {
        "starts": limits_rates.most_starts(starts, load.per) <= load.limit,
        "wait": median <= MEDIAN_WAIT_MAX,
        "failures": not failed,
    }
    missed = broken + [name for name, is_met in targets.items() if not is_met]
    cells = [
        load.queue,
        case.caller,
        f"{median:.1f} s" if waits else "",
        f"{max(waits):.1f} s" if waits else "",
        f"{failed} of {len(asked)}",
        f"{share:.1%}",
        f"{requeues:.1f}",
        f"**missed: {', '.join(missed)}**" if missed else "met",
    ]
    return f"| {' | '.join(cells)} |"
