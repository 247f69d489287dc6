"""Reads the events that the programs of a run append to one file.

Each line has a monotonic time in seconds, a process ID, a step, a payment and the step's details:

* `ready`: a worker has started.
* `passed`: a scheduler has completed a pass over the unpaid payments.
* `queued JOB BEGAN`: the broker has accepted a job from the batch that began at `BEGAN`.
* `returned BEGAN`: a bulk call has reported the payment as `published` or `failed`.
* `delivered JOB`: a worker has received a job.
* `ran JOB`: the application's function has started.
* `completed JOB`, `retried JOB`, `failed JOB`, `requeued JOB`: the delivery has ended.
* `killed`, `killed BEGAN`: a worker, or a scheduler in a batch, is about to kill itself.
"""

from __future__ import annotations

import math
from collections import defaultdict
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from pathlib import Path


@dataclass(slots=True)
class Delivery:
    """One delivery of a job to a worker."""

    job: str
    process: str
    began: float
    ended: float = math.inf
    ran_at: float | None = None
    outcome: str | None = None


@dataclass(slots=True)
class Job:
    """One job in the broker."""

    scheduler: str
    call_began: float
    queued_at: float


@dataclass(slots=True)
class Payment:
    """The events of one payment."""

    jobs: dict[str, Job] = field(default_factory=dict)
    deliveries: list[Delivery] = field(default_factory=list)
    #: The start and end of each bulk call that may have held the lock.
    calls: list[tuple[float, float]] = field(default_factory=list)


class History:
    """The events of a run, by payment."""

    def __init__(self, path: Path) -> None:
        self._path, self._offset = path, 0
        self.payments: defaultdict[int, Payment] = defaultdict(Payment)
        self.ready_workers = 0
        self.passes = 0
        #: The time at which each killed process died.
        self.kills: dict[str, float] = {}
        #: The start and end of each batch whose scheduler was killed.
        self.killed_batches: list[tuple[float, float]] = []
        self.lost_at: float | None = None
        self.ended_at = math.inf

    def read(self) -> History:
        """Adds the events that were written since the previous call."""
        with self._path.open("rb") as file:
            file.seek(self._offset)
            for line in file:
                if not line.endswith(b"\n"):
                    break
                self._offset += len(line)
                at, process, step, payment, *details = line.decode().split()
                self._add(float(at), process, step, int(payment), details)
        return self

    def deliveries(self) -> list[Delivery]:
        """Returns the deliveries of all payments."""
        return [delivery for payment in self.payments.values() for delivery in payment.deliveries]

    def stays(self, payment: Payment) -> list[tuple[Job, float]]:
        """Returns each job of `payment` with the time at which it left the queue for the last time."""
        last = {delivery.job: delivery for delivery in payment.deliveries}

        def left_at(name: str, job: Job) -> float:
            if name in last and last[name].outcome not in ("requeued", "retried"):
                return last[name].began
            if self.lost_at is not None and job.call_began < self.lost_at:
                return self.lost_at
            return self.ended_at

        return [(job, left_at(name, job)) for name, job in payment.jobs.items()]

    def most_queued(self, payment: Payment) -> int:
        """Returns the largest number of jobs that `payment` had in the queue at the same time."""
        stays = self.stays(payment)
        counts = (
            1 + sum(other.queued_at < job.queued_at < left_at for other, left_at in stays)
            for job, _ in stays
        )
        return max(counts, default=0)

    def _add(self, at: float, process: str, step: str, number: int, details: list[str]) -> None:
        if step == "ready":
            self.ready_workers += 1
            return
        if step == "passed":
            self.passes += 1
            return
        payment = self.payments[number]
        if step == "queued":
            payment.jobs.setdefault(details[0], Job(process, float(details[1]), at))
        elif step == "returned":
            payment.calls.append((float(details[0]), at))
        elif step == "killed":
            self.kills[process] = at
            if details:
                self.killed_batches.append((float(details[0]), at))
        elif step == "delivered":
            payment.deliveries.append(Delivery(details[0], process, at))
        else:
            # BullMQ can redeliver a stalled job to the worker that is still running it.
            delivery = next(
                delivery
                for delivery in payment.deliveries[:: 1 if step == "completed" else -1]
                if (delivery.process, delivery.job, delivery.outcome) == (process, details[0], None)
            )
            if step == "ran":
                delivery.ran_at = at
            else:
                delivery.ended, delivery.outcome = at, step
