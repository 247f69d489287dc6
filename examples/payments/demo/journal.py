"""Collects the events that the processes emit."""

from __future__ import annotations

import time
from collections import Counter, defaultdict
from dataclasses import dataclass, field

from limits import Call
from settlements import Settlement


@dataclass
class Hold:
    """A period during which one worker held the lock for one order."""

    worker: str
    order: str
    begin: float
    end: float | None = None
    how: str = "adopted"
    """How the lock was obtained: `locked` (by the publisher), `adopted` or `reacquired`."""
    lost: str | None = None
    """The reason why the lock was lost, or None."""


@dataclass
class Outage:
    """A period during which a lock node was unavailable."""

    node: str
    begin: float
    end: float | None = None


@dataclass
class Incident:
    """An injected failure or one of its effects."""

    at: float
    what: str
    is_fault: bool
    subject: str = ""
    """The order ID or the process name that links a failure to its effects."""
    kind: str = ""
    """The kind of effect. An effect without a kind appears only in report.txt."""
    times: int = 1

    def __str__(self) -> str:
        return self.what if self.times == 1 else f"{self.what} ({self.times} times)"


@dataclass
class Journal:
    """The events of one run. Times are in seconds since the start of the run."""

    begun: float = field(default_factory=time.time)
    counts: dict[str, Counter] = field(default_factory=lambda: defaultdict(Counter))
    """The number of events of each type, per worker."""
    holds: list[Hold] = field(default_factory=list)
    waits_ms: dict[str, list[float]] = field(default_factory=lambda: defaultdict(list))
    """The time taken to get each lock, per worker."""
    charged: Counter = field(default_factory=Counter)
    """The charges that workers reported, per order. The ledger has the authoritative count."""
    charges: list[tuple[float, str, str]] = field(default_factory=list)
    refusals: Counter = field(default_factory=Counter)
    losses: Counter = field(default_factory=Counter)
    outages: list[Outage] = field(default_factory=list)
    incidents: list[Incident] = field(default_factory=list)
    calls: list[Call] = field(default_factory=list)
    settlements: list[Settlement] = field(default_factory=list)
    _dead: set[str] = field(default_factory=set)
    _held: dict[tuple[str, str], Hold] = field(default_factory=dict)

    def now(self) -> float:
        """Returns the seconds since the start of the run."""
        return time.time() - self.begun

    def add_incident(self, what: str, is_fault: bool = True, subject: str = "", kind: str = "") -> None:
        """Records a failure or its effect. Repeats of a recent entry increment its count."""
        for incident in self.incidents[-3:]:
            if incident.what == what:
                incident.times += 1
                return
        self.incidents.append(Incident(self.now(), what, is_fault, subject, kind))

    def record(self, worker: str, message: dict) -> None:
        """Records an event from a worker."""
        event, order = message["e"], message.get("o", "")
        at = message["t"] / 1000 - self.begun if "t" in message else self.now()
        self.counts[worker][event] += 1
        if event == "ready":
            self._dead.discard(worker)
        elif event in ("locked", "adopted", "reacquired"):
            hold = Hold(worker, order, at, how=event)
            self.holds.append(hold)
            self._held[worker, order] = hold
            if worker in self._dead:
                # The worker emitted this event before it was killed, but the event arrived afterwards.
                self.died(worker)
            self.waits_ms[worker].append(message["wait_ms"])
        elif event == "refused":
            self.refusals[message["why"]] += 1
        elif event == "lost":
            self.losses[message["how"]] += 1
            hold = self._held.pop((worker, order), None)
            if hold:
                hold.end, hold.lost = at, message["how"]
        elif event in ("released", "scheduled"):
            hold = self._held.pop((worker, order), None)
            if hold:
                hold.end = at
        elif event == "charged":
            self.charged[order] += 1
            self.charges.append((at, worker, order))
        elif event == "provider_call":
            self.calls.append(Call(worker, order, message["from_ms"], message["to_ms"]))
        elif event == "settlement_started":
            self.settlements.append(Settlement(worker, message["due"], message["at_ms"]))
        elif event == "settlement_finished":
            run = self._settlement(worker, message["due"])
            run.to_ms, run.finished = message["at_ms"], True
        elif event == "settlement_failed":
            self.interrupt_settlement(worker, message["due"], message["at_ms"], message["why"])

    def interrupt_settlement(self, replica: str, due: int, at_ms: int, why: str) -> None:
        """Marks a replica's run of a firing as interrupted. Does nothing if the run never started."""
        run = self._settlement(replica, due)
        if run:
            run.to_ms, run.interrupted = run.to_ms or at_ms, why

    def _settlement(self, replica: str, due: int) -> Settlement | None:
        return next((run for run in self.settlements if (run.replica, run.due) == (replica, due)), None)

    def died(self, worker: str) -> None:
        """Marks all locks of a killed process as lost."""
        self._dead.add(worker)
        for (holder, order), hold in list(self._held.items()):
            if holder == worker:
                hold.end, hold.lost = self.now(), "the process was killed"
                del self._held[holder, order]
                self.losses["the process was killed"] += 1

    def total(self, event: str, language: str = "") -> int:
        """Counts the events of one type, optionally only for workers in one language."""
        workers = self.counts.items()
        return sum(counts[event] for worker, counts in workers if worker.startswith(language))


def percentile(values: list[float], share: float) -> float:
    """Returns the percentile given by `share` (0 to 1), or 0 if there are no values."""
    ordered = sorted(values)
    return ordered[min(len(ordered) - 1, int(len(ordered) * share))] if ordered else 0.0
