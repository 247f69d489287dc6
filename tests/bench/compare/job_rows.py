"""The rows of the job benchmark, with their sizes and targets."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Literal, NamedTuple

from results import Ratio

if TYPE_CHECKING:
    from collections.abc import Iterator

QUEUED_PERCENT = 95
#: The rows of docs/internals/benchmarks.md, as patterns for `--row`.
PUBLISHED = [
    "first pass, 1 server",
    "pass, loopback",
    "celery",
    "celery with threads=8",
    "publish, loopback",
    "publish, 0.5 ms",
    "run",
]


class Side(NamedTuple):
    """A contender in one row: its name in the report, its library, and its jobs per round."""

    name: str
    library: Literal["quorlock", "plain", "redis-semaphore"]
    jobs: int


class Comparison(NamedTuple):
    """A contender with which Quorlock is compared, and the target for the ratio."""

    other: Side
    target: float | None
    #: By default the ratio is one of speeds, and the target is a minimum. For times, it is a maximum.
    compares_times: bool = False

    def ratio(self, own_ms: list[float], other_ms: list[float]) -> Ratio:
        """Returns the median of the ratios within each round."""
        pairs = zip(own_ms, other_ms, strict=True)
        return Ratio.of([own / other if self.compares_times else other / own for own, other in pairs])

    def verdict(self, ratio: float) -> tuple[str, str]:
        """Returns the target in words, and whether the ratio meets it. Both are empty without one."""
        if self.target is None:
            return "", ""
        is_met = ratio <= self.target if self.compares_times else ratio >= self.target
        bound = "at most" if self.compares_times else "at least"
        return f"{bound} {self.target:g}", "met" if is_met else "MISSED"


@dataclass(frozen=True)
class JobRow:
    """One load. `command` and `argument` are for the workers, as described in jobs.py."""

    load: str
    command: Literal["bulk", "bulk-threads", "publish", "run"]
    argument: int
    jobs: int
    comparisons: tuple[Comparison, ...]
    warm_up_rounds: int
    rounds: int
    servers: int = 1
    delay_ms: float = 0
    language: Literal["node", "python"] = "node"

    @property
    def title(self) -> str:
        """Returns the comma-separated parts by which `--row` selects the row."""
        servers = f"{self.servers} server{'s' if self.servers > 1 else ''}"
        return f"{self.load}, {servers}, {f'{self.delay_ms:g} ms' if self.delay_ms else 'loopback'}"

    @property
    def own(self) -> Side:
        """Returns the contender that the targets apply to."""
        return Side("Quorlock", "quorlock", self.jobs)

    @property
    def queued_percent(self) -> int:
        """Returns the share of each round's rows that already have a job."""
        return self.argument if self.command == "bulk" else 0


def job_rows(is_short: bool) -> Iterator[JobRow]:
    """Yields all rows. In the short form, sizes are tiny but keep whole numbers of queued rows."""
    scale = 100 if is_short else 1
    rows = 10_000 // scale
    add_bulk = Side("`addBulk`", "plain", rows)
    for servers in (1, 3):
        yield JobRow("first pass", "bulk", 0, rows, (Comparison(add_bulk, None),), 1, 5, servers)
        for delay_ms in (0, 0.5, 2):
            comparisons = (Comparison(add_bulk, 2.5),)
            yield JobRow("pass", "bulk", QUEUED_PERCENT, rows, comparisons, 2, 7, servers, delay_ms)

    tenth = Comparison(Side("the time for a tenth", "quorlock", rows), 14, compares_times=True)
    large_add_bulk = Comparison(add_bulk._replace(jobs=10 * rows), None)
    yield JobRow("large pass", "bulk", QUEUED_PERCENT, 10 * rows, (tenth, large_add_bulk), 1, 5)

    jobs = 300 // scale
    loop = Comparison(Side("`apply_async`", "plain", jobs), 0.8)
    yield JobRow("celery", "bulk", 0, jobs, (loop,), 1, 15, language="python")
    yield JobRow("celery with threads=8", "bulk-threads", 8, jobs, (loop,), 1, 15, language="python")

    for delay_ms, size, rounds, target in ((0, 300, 25, 0.4), (0.5, 100, 15, 0.75), (2, 100, 7, 0.9)):
        jobs = size // scale
        peer = Comparison(Side("redis-semaphore", "redis-semaphore", jobs), target)
        yield JobRow("publish", "publish", 0, jobs, (peer,), rounds // 2, rounds, delay_ms=delay_ms)

    jobs = 600 // scale
    for work_ms, rounds, target in ((2, 13, 0.7), (20, 7, 0.9)):
        peer = Comparison(Side("redis-semaphore", "redis-semaphore", jobs), target)
        load = f"run, jobs of {work_ms} ms"
        yield JobRow(load, "run", work_ms, jobs, (peer,), rounds // 2, rounds, delay_ms=0.5)
