"""The samples of a row, and the ratios and verdicts that follow from them."""

from __future__ import annotations

import math
from dataclasses import dataclass, field
from statistics import median
from typing import TYPE_CHECKING, Any, NamedTuple

from contenders import CURRENT

if TYPE_CHECKING:
    from contenders import Contender
    from rows import Row

#: The current version regressed if its speed relative to an earlier release is below this bound.
BOUND = 0.95
EXTRA_ROUNDS_MAX = 300


class Sample(NamedTuple):
    """One measurement: a rate per second, or for renewal, the CPU time in percent of a core."""

    value: float
    cpu_us: float | None = None
    #: Acquisitions per second in a handover row, including those by the previous holder.
    acquisitions: float = 0.0
    longest_wait_ms: float = 0.0


class Ratio(NamedTuple):
    """The median of per-round ratios, with its 95% confidence interval. Higher is better."""

    median: float
    low: float
    high: float
    rounds: int

    @classmethod
    def of(cls, ratios: list[float]) -> Ratio:
        """Summarizes ratios. The interval is that of the sign test, so outliers do not widen it."""
        ordered, count = sorted(ratios), len(ratios)
        outside = max(0, math.floor((count - 1.96 * math.sqrt(count) - 1) / 2))
        return cls(median(ordered), ordered[outside], ordered[-1 - outside], count)

    @property
    def certainty(self) -> float:
        """Returns the distance from `BOUND`. Above 1, the confidence interval excludes the bound."""
        margin = self.high - self.median if self.median < BOUND else self.median - self.low
        return abs(self.median - BOUND) / max(margin, 1e-9)


@dataclass
class Result:
    """The rounds of one row. `extra_rounds` have samples only of Quorlock's releases."""

    row: Row
    contenders: list[Contender]
    measured_round_trip_ms: float = 0.0
    rounds: list[dict[str, Sample]] = field(default_factory=list)
    extra_rounds: list[dict[str, Sample]] = field(default_factory=list)

    def names(self, role: str) -> list[str]:
        """Returns the names of the contenders with this role."""
        return [contender.name for contender in self.contenders if contender.role == role]

    def samples(self, name: str) -> list[Sample]:
        """Returns a contender's samples, excluding the extra rounds."""
        return [samples[name] for samples in self.rounds if name in samples]

    def value(self, name: str) -> float:
        """Returns the median of a contender's samples."""
        return median(sample.value for sample in self.samples(name))

    def ratio(self, name: str) -> Ratio:
        """Returns how many times faster or cheaper the current version is than a contender."""
        over, under = (name, CURRENT) if self.row.workload == "renew" else (CURRENT, name)
        rounds = [samples for samples in self.rounds + self.extra_rounds if name in samples]
        return Ratio.of([max(one[over].value, 1e-3) / max(one[under].value, 1e-3) for one in rounds])

    def cpu_ratio(self, name: str) -> float | None:
        """Returns a contender's CPU time per cycle divided by the current version's, if measured."""
        rounds = [samples for samples in self.rounds + self.extra_rounds if name in samples]
        pairs = [(samples[name].cpu_us, samples[CURRENT].cpu_us) for samples in rounds]
        ratios = [theirs / ours for theirs, ours in pairs if theirs and ours]
        return round(median(ratios), 3) if ratios else None

    def _baselines(self) -> list[str]:
        return [] if self.row.is_empty_loop else self.names("earlier")

    def best_peer(self) -> str | None:
        """Returns the peer against which the current version has the lowest ratio."""
        return min(self.names("peer"), key=lambda name: self.ratio(name).median, default=None)

    def regressions(self) -> list[str]:
        """Returns the earlier releases that the current version is more than 5% slower than."""
        return [name for name in self._baselines() if self.ratio(name).median < BOUND]

    def certainty(self) -> float:
        """Returns the lowest certainty of the comparisons with earlier releases."""
        return min((self.ratio(name).certainty for name in self._baselines()), default=math.inf)

    def needs_extra_rounds(self) -> bool:
        """Returns whether a verdict is unclear, or a regression is not yet confirmed by new workers."""
        if self.regressions() and not self.extra_rounds:
            return True
        return self.certainty() <= 1 and len(self.extra_rounds) < EXTRA_ROUNDS_MAX

    def to_json(self) -> dict[str, Any]:
        """Returns the row as stored in a result file."""
        contenders = {}
        for contender in self.contenders:
            cpu = [sample.cpu_us for sample in self.samples(contender.name) if sample.cpu_us]
            ratio = self.ratio(contender.name)._asdict()
            contenders[contender.name] = {
                "role": contender.role,
                "value": round(self.value(contender.name), 2),
                "cpu_us": round(median(cpu), 1) if cpu else None,
                "cpu_ratio": self.cpu_ratio(contender.name),
                "ratio": {key: round(number, 3) for key, number in ratio.items()},
            }
            if self.row.workload == "handover":
                for measure in ("acquisitions", "longest_wait_ms"):
                    values = [getattr(sample, measure) for sample in self.samples(contender.name)]
                    contenders[contender.name][measure] = round(median(values), 1)
        return {
            "title": self.row.title,
            "workload": self.row.workload,
            "api": self.row.api,
            "servers": self.row.servers,
            "callers": self.row.callers,
            "delay_ms": self.row.round_trip_ms,
            "pace_ms": self.row.pace_ms,
            "round_trip_ms": round(self.measured_round_trip_ms, 3),
            "target": self.row.target,
            "best_peer": self.best_peer(),
            "regressions": self.regressions(),
            "contenders": contenders,
        }
