"""The rows of each language's table, and the project's targets for them."""

from __future__ import annotations

from dataclasses import dataclass
from itertools import product

LEASES = 2_000
PROCESSES = 4
#: The waiters of all processes. With one waiter per process, Quorlock cannot use local handover.
WAITERS = (4, 20)

#: How long the callers of the main rows hold each lock.
HOLD_MS = 2

#: The minimum speed relative to the fastest peer, by API, servers, callers and round trip.
_TARGETS = {("node", 3, 1, 0.0): 1.0, ("node", 5, 1, 0.0): 1.0, ("node", 1, 1, 0.5): 0.95}
_APIS = {"node": ["node"], "python": ["threads", "asyncio"], "c": ["c"]}


@dataclass(frozen=True)
class Row:
    """One workload. `workload` is the name of a worker command."""

    api: str
    workload: str
    servers: int
    callers: int
    round_trip_ms: float = 0.0
    processes: int = 1
    hold_ms: int = HOLD_MS

    @property
    def is_empty_loop(self) -> bool:
        """Returns whether locks are released immediately. Such a row has no target and cannot fail."""
        return self.hold_ms == 0

    @property
    def title(self) -> str:
        """Returns the label in tables, such as `asyncio, 3 servers, 1 caller, 0.5 ms`."""
        parts = [] if self.api in {"node", "c"} else [self.api]
        servers = _count(self.servers, "server", "servers")
        if self.workload == "cycles":
            network = f"{self.round_trip_ms:g} ms" if self.round_trip_ms else "loopback"
            last = "empty loop" if self.is_empty_loop else network
            parts += [servers, _count(self.callers, "caller", "callers"), last]
        elif self.workload == "handover":
            processes = _count(self.processes, "process", "processes")
            parts += ["handover", servers, f"{self.callers} waiters", processes]
        else:
            parts += ["renewal", servers, f"{self.callers} leases"]
        return ", ".join(parts)

    @property
    def target(self) -> float | None:
        """Returns the minimum speed relative to the fastest peer, if the row has a target."""
        key = (self.api, self.servers, self.callers, self.round_trip_ms)
        return None if self.is_empty_loop else _TARGETS.get(key)

    @property
    def weight(self) -> float:
        """Returns the row's share of the time. Rows with latency vary less and need fewer rounds."""
        if self.target or self.workload != "cycles":
            return 4
        return 1 if self.round_trip_ms or self.is_empty_loop else 2


def _count(count: int, singular: str, plural: str) -> str:
    return f"{count} {singular if count == 1 else plural}"


def rows_of(language: str) -> list[Row]:
    """Returns all rows of a language. Handover and renewal use the language's last API."""
    apis = _APIS[language]
    return [
        *(
            Row(api, "cycles", servers, callers, round_trip_ms)
            for api, round_trip_ms, servers, callers in product(apis, (0, 0.5, 2), (1, 3, 5), (1, 100))
            if not (round_trip_ms and servers == 3 and callers == 100)
        ),
        *(
            Row(api, "cycles", servers, callers, hold_ms=0)
            for api, servers, callers in product(apis, (1, 5), (1, 100))
        ),
        *(
            Row(apis[-1], "handover", servers, waiters, processes=PROCESSES)
            for servers, waiters in product((1, 3), WAITERS)
        ),
        Row(apis[-1], "renew", 5, LEASES),
    ]
