"""The rows of the speed benchmark, and their targets."""

from __future__ import annotations

from dataclasses import dataclass, replace
from typing import NamedTuple

from contender import DBOS, FENCED, PEERS, PLAIN, QUORLOCK


class Target(NamedTuple):
    """The rate of `contender` must be at least `ratio` times the rate of `control`."""

    contender: str
    control: str
    ratio: float


@dataclass(frozen=True)
class Row:
    """One load on the contenders of one language."""

    id: str
    queue: str
    #: The number of payments that a contender's worker runs concurrently.
    slots: int
    #: The number of payments in a round. A full page would make the example's scheduler wait for room.
    payments: int
    #: The row's share of the benchmark's time. It limits only the rounds above the minimum.
    seconds: int
    contenders: tuple[str, ...] = (PLAIN, QUORLOCK)
    target: Target | None = None
    provider_ms: int = 50
    round_trip_ms: int = 0
    is_durable: bool = False

    @property
    def title(self) -> str:
        """Returns a description of the load."""
        parts = [
            f"Provider of {self.provider_ms} ms" if self.provider_ms else "Instant provider",
            f"{self.slots} slots",
            f"round trips of {self.round_trip_ms} ms" if self.round_trip_ms else "loopback",
        ]
        return ", ".join(parts + ["durable commits"] * self.is_durable)


def _loopback(row: Row) -> Row:
    return replace(row, target=Target(QUORLOCK, PLAIN, 0.9))


def _network(row: Row) -> Row:
    contenders = (*row.contenders, FENCED)
    return replace(row, contenders=contenders, round_trip_ms=1)


def _instant(row: Row) -> Row:
    contenders = row.contenders + PEERS[row.queue]
    target = Target(QUORLOCK, DBOS, 2.3 if row.queue == "bullmq" else 1.5)
    return replace(row, contenders=contenders, provider_ms=0, target=target)


def _durable(row: Row) -> Row:
    contenders, target = row.contenders + PEERS[row.queue], Target(QUORLOCK, PLAIN, 0.8)
    return replace(row, contenders=contenders, round_trip_ms=1, is_durable=True, target=target)


ROWS = [
    _loopback(Row("loopback", "bullmq", slots=4, payments=100, seconds=45)),
    _loopback(Row("loopback", "celery", slots=2, payments=44, seconds=45)),
    _network(Row("network", "bullmq", slots=4, payments=80, seconds=60)),
    _network(Row("network", "celery", slots=2, payments=40, seconds=65)),
    _instant(Row("instant", "bullmq", slots=50, payments=400, seconds=100)),
    _instant(Row("instant", "celery", slots=2, payments=100, seconds=60)),
    _durable(Row("durable", "bullmq", slots=20, payments=240, seconds=90)),
]
