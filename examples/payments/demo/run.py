"""One run: all orders through all processes, with or without locks."""

from __future__ import annotations

import math
import queue
import signal
import time
from collections.abc import Callable
from dataclasses import dataclass

from cluster import PUBLISHERS, TTL_MS, WORKERS, Cluster, ClusterError
from faults import SETTLEMENT_KILL, Faults, drills
from journal import Journal
from limits import LimitAudit
from orders import Order
from progress import Progress
from report import Outcome
from sender import Sender
from servers import Servers
from settlements import PERIOD_SECONDS, SettlementAudit

# Stop waiting after this long without a new charge. This exceeds the longest redelivery delay.
DRAIN_SECONDS = 25.0
# Time to wait for pending redeliveries, which could cause duplicate charges.
SETTLE_SECONDS = 4.0
RESTART_SECONDS = 2.0
FREEZE_SECONDS = 2.5 * TTL_MS / 1000
COUNT_SECONDS = 0.5

STORIES = {
    "twice": "job delivered through both queues at the same time",
    "kill": "worker killed during the payment",
    "freeze": "worker suspended for longer than the TTL during the payment",
    "block": "event loop of the worker blocked for three times the TTL",
    "crash": "publisher killed after acquiring the lock and before sending the job",
}


EVENT_DESCRIPTIONS = {
    "refused": "could not adopt the lock",
    "reacquired": "acquired a new lock",
    "charged": "recorded the charge",
    "lost": "lost the lock",
}
# These replace the event's description for the most common reasons.
REASON_DESCRIPTIONS = {
    "another worker holds the lock": "received the job too, but could not adopt the lock: it was in use",
    "the job was already completed": "skipped a duplicate job, because the payment was already charged",
    "detected by the lock check before the write": "detected that it had lost the lock, and recorded no charge",
}


@dataclass
class Run:
    """The results of a run."""

    outcome: Outcome
    limits: LimitAudit
    settlements: SettlementAudit
    journal: Journal
    stories: dict[str, str]
    retried: int


class Runner:
    """Runs the orders once."""

    def __init__(
        self, title: str, orders: list[Order], pace: float, cluster: Cluster, servers: Servers
    ) -> None:
        self._orders, self._cluster = orders, cluster
        span_seconds = orders[-1].at_ms / 1000 / pace
        self._drills = drills(orders, orders[-1].at_ms)
        self._journal = Journal()
        self._faults = Faults(servers.locks, span_seconds, self._journal)
        ports = [cluster.ports[name] for name in PUBLISHERS]
        self._sender = Sender(orders, ports, pace, lambda order: self._drills.get(order.id))
        self._unique = {order.id for order in orders}
        self._progress = Progress(title, len(self._unique), WORKERS)
        self._later: list[tuple[float, Callable[[], None]]] = []
        self._next_count = self._last_charge = 0.0
        self._charged = 0
        self._has_sent_twice = False
        self._span_seconds = span_seconds
        self._first_firing = self._kill_firing = 0

    def run(self) -> Run:
        """Sends all orders, and waits until all are charged or progress stops."""
        self._journal.begun = time.time()
        self._sender.start()
        try:
            # Start the replicas after the first payment, so that their startup does not delay it.
            self._until(lambda: bool(self._journal.charges) or self._sender.is_done)
            self._start_settlers()
            self._until(lambda: self._sender.is_done)
            self._until(self._is_drained)
            settled = time.monotonic() + SETTLE_SECONDS
            last_firing = max(self._kill_firing, int(time.time()))
            firings = range(self._first_firing, last_firing + 1, PERIOD_SECONDS)
            settlements = SettlementAudit(self._journal.settlements, firings)
            self._until(lambda: time.monotonic() > settled)
            self._until(lambda: not settlements.missed or time.monotonic() > settled + DRAIN_SECONDS)
            charges = self._cluster.charges()
            self._until(self._cluster.events.empty)
        finally:
            self._sender.stop()
        self._progress.show(self._journal, final_count=len(self._unique & charges.keys()))
        if self._sender.given_up:
            raise ClusterError(
                f"the publishers did not accept {self._sender.given_up} orders: {self._sender.last_error}"
            )
        outcome = Outcome(self._orders, charges)
        customers = {order.id: order.customer for order in self._orders}
        limits = LimitAudit(self._journal.calls, customers, set(charges))
        stories = {order: STORIES[drill] for order, drill in self._drills.items()}
        return Run(outcome, limits, settlements, self._journal, stories, self._sender.retried)

    def _start_settlers(self) -> None:
        def firing_after(moment: float) -> int:
            return math.ceil(moment / PERIOD_SECONDS) * PERIOD_SECONDS

        self._first_firing = firing_after(time.time() + 0.5)
        kill_at = self._journal.begun + self._span_seconds * SETTLEMENT_KILL
        self._kill_firing = max(self._first_firing, firing_after(kill_at))
        self._cluster.start_settlers(self._first_firing, self._kill_firing)

    def _is_drained(self) -> bool:
        """Returns whether the ledger shows that all payments are charged or that progress has stopped.

        Worker events are not enough: a worker can be killed after a charge but before reporting it.
        """
        now = time.monotonic()
        if now < self._next_count:
            return False
        self._next_count = now + COUNT_SECONDS
        charged = self._unique & self._cluster.charges().keys()
        if len(charged) > self._charged:
            self._charged, self._last_charge = len(charged), now
        return charged == self._unique or now > self._last_charge + DRAIN_SECONDS

    def _until(self, condition: Callable[[], bool]) -> None:
        while not condition():
            self._step()

    def _step(self) -> None:
        try:
            worker, message = self._cluster.next_event(0.02)
            self._record(worker, message)
        except queue.Empty:
            pass
        self._faults.act()
        while self._later and time.monotonic() >= self._later[0][0]:
            self._later.pop(0)[1]()
        self._cluster.check()
        self._progress.show(self._journal)

    def _record(self, worker: str, message: dict) -> None:
        self._journal.record(worker, message)
        order = message.get("o", "")
        if message["e"] == "awaiting_fault" and self._drills[order] == "freeze":
            self._freeze(worker, order)
        elif message["e"] == "awaiting_fault":
            self._kill(worker, order)
        elif message["e"] == "publisher_awaiting_fault":
            self._kill_publisher(worker, order)
        elif message["e"] == "scheduled" and self._drills.get(order) == "crash":
            what = "published the job after the killed publisher's lock had expired"
            self._journal.add_incident(
                f"payment {order}: {worker} {what}", is_fault=False, subject=order, kind="published"
            )
        elif message["e"] == "scheduled" and order in self._drills:
            self._journal.add_incident(f"payment {order}: {worker} published a job", is_fault=False)
            if self._drills[order] == "twice" and not self._has_sent_twice:
                self._has_sent_twice = True
                self._journal.add_incident(f"{worker} sent payment {order} to both queues", subject=order)
        elif message["e"] == "settlement_awaiting_fault":
            self._kill_settler(worker, message["due"])
        elif message["e"] == "blocking":
            what = f"blocked its event loop for {message['ms'] / 1000:.0f} s during payment {order}"
            self._journal.add_incident(f"{worker} {what} (TTL {TTL_MS / 1000:.0f} s)", subject=order)
        elif order in self._drills and message["e"] in EVENT_DESCRIPTIONS:
            reason = message.get("why") or message.get("how")
            text = REASON_DESCRIPTIONS.get(reason) or (
                f"{EVENT_DESCRIPTIONS[message['e']]}: {reason}"
                if reason
                else EVENT_DESCRIPTIONS[message["e"]]
            )
            kind = "" if message["e"] == "reacquired" else message["e"]
            self._journal.add_incident(
                f"payment {order}: {worker} {text}", is_fault=False, subject=order, kind=kind
            )

    def _kill(self, worker: str, order: str) -> None:
        self._cluster.workers[worker].kill()
        self._journal.died(worker)
        self._journal.add_incident(f"{worker} was killed during payment {order}", subject=order)

        def start() -> None:
            self._cluster.workers[worker].start()
            self._journal.add_incident(
                f"{worker} was restarted", is_fault=False, subject=order, kind="recovery"
            )

        self._do_after(RESTART_SECONDS, start)

    def _kill_publisher(self, publisher: str, order: str) -> None:
        self._cluster.publishers[publisher].kill()
        self._journal.died(publisher)
        when = "after locking" if self._cluster.locks else "while publishing"
        what = f"was killed {when} payment {order}, before sending the job"
        self._journal.add_incident(f"{publisher} {what}", subject=order)

    def _kill_settler(self, replica: str, due: int) -> None:
        self._cluster.settlers[replica].kill()
        self._journal.interrupt_settlement(replica, due, int(time.time() * 1000), "killed")
        self._journal.add_incident(f"{replica} was killed during a settlement", subject=replica)

    def _freeze(self, worker: str, order: str) -> None:
        self._cluster.workers[worker].signal(signal.SIGSTOP)
        what = f"was suspended for {FREEZE_SECONDS:.0f} s during payment {order}"
        self._journal.add_incident(f"{worker} {what}", subject=order)

        def resume() -> None:
            self._cluster.workers[worker].signal(signal.SIGCONT)
            self._journal.add_incident(f"{worker} resumed", is_fault=False, subject=order, kind="recovery")

        self._do_after(FREEZE_SECONDS, resume)

    def _do_after(self, seconds: float, action: Callable[[], None]) -> None:
        self._later.append((time.monotonic() + seconds, action))
        self._later.sort(key=lambda later: later[0])
