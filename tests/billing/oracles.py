"""The requirements that a billing run must meet. Each function returns its violations."""

from __future__ import annotations

import math
from collections import Counter
from itertools import pairwise
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterator

    from databases import Database
    from history import Delivery, History, Payment
    from loads import Load

#: A worker waits at least this many seconds for a publisher that is still sending.
SENDER_WAIT_SECONDS = 0.4
#: The number of times that a copy may be requeued while its payment waits for one retry.
REQUEUES_MAX = 2
#: The longest pause of a job after its second crash in a row, in TTLs. A load kills only two workers.
PAUSE_TTLS = 5
#: The known exceptions to `pays_no_fewer`. The affected payments wait until their tickets expire.
KNOWN_LOSSES = {
    ("bullmq", "flushed"): "neither the broker nor the new scheduler knows which job had each lock",
    ("bullmq", "ignored"): "a job that completed outside lockedProcessor may have done its work",
}
#: A Celery scheduler cannot look up a job, so these payments wait with and without Quorlock.
KNOWN_DELAYS = {("celery", "drained"), ("celery", "flushed")}


def pays_no_fewer(queue: str, load: Load, paid: int, control: int) -> Iterator[str]:
    """Checks that Quorlock pays as many payments as its control, except for the known losses."""
    is_known = (queue, load.name) in KNOWN_LOSSES
    # Plain BullMQ can redeliver all payments together with the crashing job, each time.
    if control == 0 and not load.crashing:
        yield "the plain recipe paid nothing, so the load compares nothing"
    elif paid < control and not is_known:
        yield f"Quorlock paid {paid} payments, but the plain recipe paid {control}"
    elif paid >= control and is_known:
        yield f"Quorlock paid {paid} payments and the plain recipe {control}: update KNOWN_LOSSES"


def recorded_once(load: Load, database: Database, delayed: int = 0) -> Iterator[str]:
    """Checks that exactly the payable rows after the first `delayed` are charged and recorded once."""
    payable = load.payable[delayed:]
    expected = {
        "SELECT payment FROM ledger WHERE status = 'paid'": payable,
        "SELECT payment FROM ledger WHERE status <> 'paid'": sorted(load.declined),
        "SELECT split_part(idempotency_key, ':', 2)::int FROM provider_charges": payable,
        "SELECT id FROM payments WHERE status = 'paid'": payable,
        "SELECT id FROM payments WHERE status = 'declined'": sorted(load.declined),
    }
    for sql, payments in expected.items():
        found = sorted(payment for (payment,) in database.query(sql))
        if found != payments:
            yield f"{sql} returns {len(found)} rows of {len(set(found))} payments, not {len(payments)}"


def runs_on_arrival(load: Load, history: History) -> Iterator[str]:
    """Checks that each job runs its payment when it reaches a worker, unless the job has a reason."""
    for number, payment in history.payments.items():
        for delivery in payment.deliveries:
            has_not_run = delivery.outcome is not None and delivery.ran_at is None
            if has_not_run and not _has_reason(load, history, payment, delivery):
                yield f"job {delivery.job} was {delivery.outcome} without running payment {number}"
                break


def few_copies(load: Load, history: History) -> Iterator[str]:
    """Checks that a payment has at most 2 + log2(wait / first TTL) queued jobs."""
    for number, payment in history.payments.items():
        wait = max((left_at - job.call_began for job, left_at in history.stays(payment)), default=0)
        lifetimes, count = max(wait / load.ticket_ttl, 1), history.most_queued(payment)
        # Another job must follow if a call outlasts its lock, or if a killed worker's lock expires.
        extra = sum(ended - began >= load.scheduler_ttl for began, ended in payment.calls)
        extra += sum(each.outcome is None for each in payment.deliveries)
        # A killed scheduler can leave a job without a ticket. The limit has room for one such job.
        batches = {began for began, _ in history.killed_batches}
        extra += max(sum(job.call_began in batches for job in payment.jobs.values()) - 1, 0)
        if count - extra > 2 + math.log2(lifetimes):
            yield f"payment {number} had {count} queued jobs, with a wait of {lifetimes:.1f} lifetimes"


def copies_wait_for_retries(load: Load, history: History) -> Iterator[str]:
    """Checks that copies neither call the provider nor keep returning before a retry is due."""
    for number, payment in history.payments.items():
        for failure in (each for each in payment.deliveries if each.outcome == "retried"):
            due = failure.began + load.retry_seconds
            early = [each for each in payment.deliveries if failure.ended < each.began < due]
            if any(each.ran_at is not None and each.ran_at < due for each in early):
                yield f"payment {number} ran before its retry was due"
            for job, count in Counter(each.job for each in early).items():
                if count > REQUEUES_MAX:
                    yield f"job {job} was delivered {count} times before payment {number} was due"


def no_false_alarm(output: str) -> Iterator[str]:
    """Checks that no scheduler has logged a payment as done but unpaid."""
    return (line for line in output.splitlines() if "is done, but still unpaid" in line)


def tickets_expired(history: History) -> Iterator[str]:
    """Checks the run itself: a ticket expired although no process was killed while it held the lock."""
    for payment in history.payments.values():
        jobs = [job for job in payment.jobs.values() if job.scheduler not in history.kills]
        if len(jobs) > 1 and all(each.outcome is not None for each in payment.deliveries):
            return
    yield "no ticket expired, so the load was too light"


def _has_reason(load: Load, history: History, payment: Payment, delivery: Delivery) -> bool:
    """Returns whether the payment was done or paused, or a process or a retry held its lock."""
    held = list(_pauses(load, history, payment))
    for other in payment.deliveries:
        if other.outcome is None:
            held.append(
                (other.began, _next_holder(payment, history.kills.get(other.process, math.inf)))
            )
        elif other.outcome == "retried":
            held.append((other.began, _next_run(payment, other.ended)))
        elif other.ran_at is not None:
            held.append((other.began, math.inf if other.outcome == "completed" else other.ended))
    # A killed scheduler can hold any lock of its batch for one TTL, and a late request can renew it.
    held += [(began, at + 2 * load.scheduler_ttl) for began, at in history.killed_batches]
    if delivery.ended - delivery.began >= SENDER_WAIT_SECONDS:
        held += payment.calls
    return any(began < delivery.ended and delivery.began < ended for began, ended in held)


def _pauses(load: Load, history: History, payment: Payment) -> Iterator[tuple[float, float]]:
    """Returns the start and latest end of the pause after a payment's second crash in a row."""
    # A worker can die after it has recorded its run, but before the function starts.
    runs = (each for each in payment.deliveries if each.ran_at is not None or each.outcome is None)
    for first, second in pairwise(runs):
        killed = {each.process for each in (first, second) if each.outcome is None} & set(history.kills)
        if len(killed) > 1:
            yield second.began, history.kills[second.process] + PAUSE_TTLS * load.worker_ttl


def _next_holder(payment: Payment, killed_at: float) -> float:
    """Returns the time of the first event that shows that a killed process no longer has the lock."""
    times = [job.queued_at for job in payment.jobs.values() if job.call_began > killed_at]
    return min([*times, _next_run(payment, killed_at)])


def _next_run(payment: Payment, after: float) -> float:
    """Returns the time at which a delivery that began after `after` started the payment."""
    times = (each.ran_at for each in payment.deliveries if each.ran_at and each.began > after)
    return min(times, default=math.inf)
