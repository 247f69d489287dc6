"""The schedule of injected failures."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable

from journal import Journal, Outage
from orders import Order
from servers import Server

# Each drill is a failure injected into one order. The number is its position in the run, from 0 to 1.
DRILLS = [
    ("twice", 0.25),
    ("kill", 0.42),
    ("block", 0.60),
    ("freeze", 0.75),
    ("crash", 0.85),
]
# The position of the settlement firing during which its replica is killed.
SETTLEMENT_KILL = 0.55


def drills(orders: list[Order], span_ms: int) -> dict[str, str]:
    """Maps order IDs to drills. Picks only orders that are sent once and without a delay."""
    times = Counter(order.id for order in orders)
    chosen: dict[str, str] = {}
    for drill, share in DRILLS:
        for order in orders:
            alone = times[order.id] == 1 and order.delay_ms == 0
            if alone and order.at_ms >= span_ms * share and order.id not in chosen:
                chosen[order.id] = drill
                break
    return chosen


class Faults:
    """Injects lock node failures. Affects only the nodes that the demo started."""

    def __init__(self, servers: list[Server], span_seconds: float, journal: Journal) -> None:
        self._journal = journal
        self._due: list[tuple[float, Callable[[], None]]] = []
        if len(servers) < 5:
            return
        lost, paused = servers[1], servers[3]
        pause_seconds = min(6.0, span_seconds * 0.15)
        self._due = [
            (span_seconds * 0.12, lambda: self._restart_empty(lost)),
            (span_seconds * 0.33, lambda: self._pause(paused)),
            (span_seconds * 0.33 + pause_seconds, lambda: self._resume(paused)),
        ]

    def act(self) -> None:
        """Injects the failures that are due."""
        while self._due and self._journal.now() >= self._due[0][0]:
            self._due.pop(0)[1]()

    def _restart_empty(self, server: Server) -> None:
        outage = self._outage(server)
        server.restart_empty()
        outage.end = self._journal.now()
        self._journal.add_incident(f"{server.name} was killed and restarted without its data")

    def _pause(self, server: Server) -> None:
        self._outage(server)
        server.pause()
        self._journal.add_incident(f"{server.name} was paused", subject=server.name)

    def _resume(self, server: Server) -> None:
        server.resume()
        self._journal.outages[-1].end = self._journal.now()
        self._journal.add_incident(
            f"{server.name} resumed", is_fault=False, subject=server.name, kind="recovery"
        )

    def _outage(self, server: Server) -> Outage:
        outage = Outage(server.name, self._journal.now())
        self._journal.outages.append(outage)
        return outage
