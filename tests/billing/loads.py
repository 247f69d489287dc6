"""The loads of the billing run, and the durations that follow from a run's size."""

from __future__ import annotations

import math
from dataclasses import dataclass, replace

#: Each load, and the share of the run's payments that it uses.
LOADS = {
    "outage": 1 / 3,
    "provider": 1 / 3,
    "backlog": 1.0,
    "standing": 1.0,
    "lost": 1.0,
    "failing": 1.0,
    "full": 2 / 3,
}
#: The loads that count the payments after one fault, without waiting for tickets to expire.
INCIDENTS = ("crashing", "drained", "early", "deployment", "ignored", "flushed")
#: The default TTL of a first ticket in seconds. Plain Celery publishes again after the same time.
DEFAULT_LIFETIME = 600.0
#: The number of rows that the example's scheduler reads with one query.
PAGE_ROWS = 1000
WORKERS = 2
KILL_POINTS = ("before-send", "after-send", "after-charge", "after-commit")
#: Durations in ticket lifetimes.
BACKLOG, STANDING_QUEUE = 10, 5
#: The loads whose workers start after the schedulers, and the delay in ticket lifetimes.
LATE_WORKERS = {"outage": 50, "provider": 5, "full": 0}
#: The duration of the provider's outage in seconds. Retries are due just after the outage.
PROVIDER_OUTAGE = 12.0
#: The number of times that the queue runs a failing job.
JOB_ATTEMPTS = 2
#: The duration in seconds of each job in the standing queue.
OTHER_SECONDS = 0.25


@dataclass(frozen=True)
class Size:
    """The size of a run. Durations are in seconds."""

    payments: int
    job_seconds: float
    #: The number of concurrent jobs in each worker.
    concurrency: int
    #: The TTL of a payment's first ticket. Default: a tenth of the work, and at least one second.
    lifetime: float | None = None
    #: The TTL of the locks. Default: a quarter of the lifetime, from 1 to 10 seconds.
    lock_ttl: float | None = None
    #: The number of payments in the `standing` load, if it is lower than in the other loads.
    standing_payments: int | None = None
    #: The number of payments in `crashing`. If they all fit in the worker, each crash hits them all.
    crashing_payments: int | None = None


class Load:
    """One load at one size. Payments are numbered from 1."""

    def __init__(self, name: str, size: Size) -> None:
        self.name, self.size = name, size
        self.payments = round(size.payments * LOADS.get(name, 0.3))
        if name == "crashing":
            self.payments = size.crashing_payments or self.payments
        if name == "standing":
            self.payments = size.standing_payments or self.payments
        slots = WORKERS * size.concurrency
        work = self.payments * size.job_seconds / slots
        self.lifetime = round(size.lifetime or max(work / BACKLOG, 1.0), 2)
        lock_ttl = size.lock_ttl or round(min(self.lifetime / 4, 10.0), 2)
        self.worker_ttl = max(lock_ttl, 1.0)
        # A ticket is never shorter than its publisher's lock.
        self.scheduler_ttl = min(self.worker_ttl, self.lifetime)
        #: BullMQ's `lockDuration` and `stalledInterval`.
        self.stalled_after, self.stalled_interval = self.worker_ttl, self.worker_ttl / 4
        self.poll_seconds = min(self.lifetime / 2, 5.0)
        self.retry_seconds = PROVIDER_OUTAGE + 1 if name == "provider" else 2 * self.poll_seconds
        # A full server accepts no new ticket, so the first tickets last for the whole run.
        self.ticket_ttl = 100 * self.lifetime if name == "full" else self.lifetime
        #: Whether the load must make a ticket expire. A custom lifetime or paging can prevent that.
        self.expires_tickets = name != "full" and size.lifetime is None and self.payments <= PAGE_ROWS
        others = math.ceil(STANDING_QUEUE * self.lifetime * slots / OTHER_SECONDS)
        self.others = others if name == "standing" else 0
        everything = range(1, self.payments + 1)
        self.declined = set(everything[2::10] if name == "failing" else ())
        self.failing = set(everything[6::20] if name == "failing" else ())
        #: The payment that kills its worker in every run.
        self.crashing: int | None = None
        #: The time that each other job works before it calls the provider.
        self.work_seconds = 0.0
        self.payable = sorted(set(everything) - self.declined - self.failing)
        # A restarted BullMQ worker cannot fetch a job from a full server, so `full` kills no worker.
        points = KILL_POINTS[:2] if name == "full" else KILL_POINTS
        #: The payment at which a process is killed, for each point. A scheduler can die later.
        self.kills = {
            point: self.payable[len(self.payable) * index // 6] for index, point in enumerate(points, 1)
        }


class Incident(Load):
    """A load with one fault. Its intervals are the projects' defaults, multiplied by one factor."""

    def __init__(self, name: str, size: Size) -> None:
        scale = size.lifetime / DEFAULT_LIFETIME if size.lifetime else 0.1
        is_crashing = name == "crashing"
        if is_crashing:
            size = replace(size, job_seconds=3 * scale, concurrency=10)
        super().__init__(name, size)
        self.poll_seconds, self.retry_seconds = 5 * scale, 10 * scale
        # Only `crashing` needs expiry. In the other loads, expiry would let a slower run pay more.
        ttl_scale = scale if is_crashing else 1
        self.worker_ttl = self.scheduler_ttl = 10 * ttl_scale
        self.stalled_after = self.stalled_interval = 30 * ttl_scale
        self.lifetime = self.ticket_ttl = DEFAULT_LIFETIME * ttl_scale
        self.kills = {}
        self.crashing = self.payable.pop(0) if is_crashing else None
        if is_crashing and size.crashing_payments:
            # The provider replays a charge instantly, so a repeated job could finish before the crash.
            self.work_seconds = 10 * scale
        #: The fault affects the payments up to this number. The others become due afterwards.
        self.affected = 1 if is_crashing else min(self.payments // 2, PAGE_ROWS // 2)
