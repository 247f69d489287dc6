"""Checks that the settlement job ran once per firing."""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass

PERIOD_SECONDS = 2


@dataclass
class Settlement:
    """One replica's run of the settlement job. Times are Unix milliseconds."""

    replica: str
    due: int
    """The planned time of the firing, in Unix seconds."""
    from_ms: int
    to_ms: int | None = None
    finished: bool = False
    """Whether the job reached its end."""
    interrupted: str | None = None
    """The reason why another replica may repeat this run, or None."""


@dataclass
class SettlementAudit:
    """Compares the runs that the replicas reported with the firings that were due."""

    runs: list[Settlement]
    firings: range
    """The planned times of the firings that must have run."""

    @property
    def completed(self) -> list[Settlement]:
        """The runs that finished without an interruption, in order of their start."""
        runs = (run for run in self.runs if run.finished and not run.interrupted)
        return sorted(runs, key=lambda run: run.from_ms)

    @property
    def missed(self) -> int:
        """The number of firings that no replica finished."""
        return len(set(self.firings) - {run.due for run in self.runs if run.finished})

    @property
    def repeated(self) -> int:
        """The number of firings that were completed more than once."""
        return sum(times > 1 for times in Counter(run.due for run in self.completed).values())

    @property
    def overlapping(self) -> int:
        """The number of completed runs that started before an earlier completed run had finished."""
        count = busy_until = 0
        for run in self.completed:
            count += run.from_ms < busy_until
            busy_until = max(busy_until, run.to_ms)
        return count

    @property
    def takeovers(self) -> list[tuple[Settlement, Settlement]]:
        """Each interrupted run, with the later run that completed its firing."""
        return [
            (first, second)
            for first in self.runs
            for second in self.completed
            if first.interrupted and first.due == second.due and second.from_ms >= first.to_ms
        ]

    @property
    def failures(self) -> list[str]:
        """One sentence for each rule that was violated."""
        counts = {
            "settlement firings were missed": self.missed,
            "settlement firings were completed more than once": self.repeated,
            "settlement runs overlapped another run": self.overlapping,
        }
        return [f"{count:,} {what}." for what, count in counts.items() if count]
