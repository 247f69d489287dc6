"""Checks the limit of concurrent payments per customer."""

from __future__ import annotations

from collections import defaultdict
from dataclasses import dataclass

LIMIT = 2


@dataclass(frozen=True)
class Call:
    """A call to the payment provider. Times are Unix milliseconds."""

    worker: str
    order: str
    from_ms: int
    to_ms: int


class LimitAudit:
    """Counts overlapping provider calls per customer. It does not use the events of the semaphores."""

    def __init__(self, calls: list[Call], customers: dict[str, str], charged: set[str]) -> None:
        """`customers` maps each order ID to its customer. `charged` has the order IDs in the ledger."""
        self.calls: dict[str, list[Call]] = defaultdict(list)
        for call in sorted(calls, key=lambda call: call.from_ms):
            self.calls[customers[call.order]].append(call)
        self.peaks: dict[str, int] = {}
        """The largest number of concurrent calls, per customer."""
        self.over_limit = 0
        """The number of calls that started while their customer was already at the limit."""
        for customer, own in self.calls.items():
            counts = concurrency(own)
            self.peaks[customer] = max(counts)
            self.over_limit += sum(count > LIMIT for count in counts)
        self.unreported = len(charged - {call.order for call in calls})
        """The number of charged payments without a reported call, which the audit cannot check."""

    @property
    def peak(self) -> int:
        """The largest number of concurrent calls for one customer."""
        return max(self.peaks.values(), default=0)

    @property
    def failures(self) -> list[str]:
        """One sentence for each rule that was violated."""
        counts = {
            f"payments exceeded the limit of {LIMIT} per customer": self.over_limit,
            "payments were charged without a reported provider call": self.unreported,
        }
        return [f"{count:,} {what}." for what, count in counts.items() if count]


def concurrency(calls: list[Call]) -> list[int]:
    """Returns the number of running calls at the start of each call. `calls` must be sorted by start."""
    ends: list[int] = []
    counts = []
    for call in calls:
        ends = [*(end for end in ends if end > call.from_ms), call.to_ms]
        counts.append(len(ends))
    return counts
