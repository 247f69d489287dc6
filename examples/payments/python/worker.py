"""A Python payment worker. It reads jobs from a Redis stream and holds one lock per payment.

Delivery is at least once. If a job is not acknowledged in time, another worker receives it, even if the first
worker is still running it. The lock prevents a double charge.
"""

from __future__ import annotations

import contextlib
import http.client
import os
import signal
import sys
import threading
import time

import redis
from quorlock import (
    Client,
    Guard,
    LeaseLostError,
    LockContendedError,
    LockTimeoutError,
    NotHeldError,
    QuorlockError,
    QuorumUnavailableError,
    Ticket,
)

from events import emit, now_ms
from ledger_client import Ledger
from metrics import serve_metrics

NAME = os.environ["PAYMENTS_WORKER"]
LOCKS = os.environ["PAYMENTS_LOCKS"] == "on"
TTL_SECONDS = int(os.environ["PAYMENTS_TTL_MS"]) / 1000
STREAM, GROUP = os.environ["PAYMENTS_STREAM"], "workers"
LIMIT = int(os.environ["PAYMENTS_LIMIT"])
PERMIT_WAIT_SECONDS = 1
THREADS = 6
REDELIVER_AFTER_MS = 3_000

stop = threading.Event()


class Payments:
    """Processes payment jobs sequentially on one thread."""

    def __init__(self, client: Client) -> None:
        self._client = client
        self._ledger = Ledger()

    def pay(self, job: dict[str, str]) -> bool:
        """Processes a job. Returns false if the job must be redelivered."""
        if not LOCKS:
            return self._charge(job, None, None)
        # The NestJS workers use the same semaphore through their `limit` option.
        permits = self._client.semaphore(f"customer:{job['customer']}", LIMIT)
        try:
            permit = permits.acquire(wait=PERMIT_WAIT_SECONDS)
        except LockTimeoutError:
            emit("limited", job["order"])
            return False
        try:
            return self._pay_with_permit(job, permit)
        finally:
            permit.release()

    def _pay_with_permit(self, job: dict[str, str], permit: Guard) -> bool:
        order = job["order"]
        try:
            guard = self._adopt(order, job["ticket"])
        except (NotHeldError, LockContendedError) as error:
            if error.ticket_state == "spent":
                emit("refused", order, why="the job was already completed")
                return True
            emit("refused", order, why="another worker holds the lock")
            emit("retry", order)
            return False
        is_charged = False
        try:
            is_charged = self._charge(job, guard, permit)
        except LeaseLostError:
            emit("lost", order, how="detected by the lock check before the write")
        finally:
            if is_charged:
                # If the record fails, the ledger still rejects a second charge.
                with contextlib.suppress(LeaseLostError, QuorumUnavailableError):
                    guard.complete()
            else:
                guard.abandon()
            emit("released", order)
        return is_charged

    def _adopt(self, order: str, ticket: str) -> Guard:
        """Adopts the publisher's lock, or acquires the lock again if the ticket has expired."""
        begun = time.monotonic()
        guard = self._client.adopt(Ticket.decode(ticket), relock=True, wait=0)
        if not guard.is_adopted:
            emit("refused", order, why="the ticket expired")
        event = "adopted" if guard.is_adopted else "reacquired"
        emit(event, order, wait_ms=(time.monotonic() - begun) * 1000)
        return guard

    def _charge(self, job: dict[str, str], guard: Guard | None, permit: Guard | None) -> bool:
        order, token = job["order"], (guard.fencing_token or 0) if guard else 0
        state, begun = self._ledger.begin(order, token)
        if state == "charged":
            emit("already", order)
            return True
        if state == "stale":
            return self._report_stale_token(order)
        if job["drill"] in ("kill", "freeze") and begun == 1:
            # At this point, the demo kills the worker or suspends it for longer than the TTL. The worker is
            # holding the lock and has not charged yet.
            emit("awaiting_fault", order)
            time.sleep(60 if job["drill"] == "kill" else 1)
        # Simulate the call to the payment provider.
        from_ms = now_ms()
        time.sleep(int(job["provider_ms"]) / 1000)
        to_ms = now_ms()
        if guard and permit:
            guard.check()
            permit.check()
        emit("provider_call", order, from_ms=from_ms, to_ms=to_ms)
        if not self._ledger.charge(order, token, int(job["amount_cents"]), NAME):
            return self._report_stale_token(order)
        emit("charged", order)
        return True

    def _report_stale_token(self, order: str) -> bool:
        """Reports a stale token. The job is redelivered in case the newer holder fails."""
        emit("stale", order)
        emit("lost", order, how="the ledger rejected a stale fencing token")
        return False


def consume(queue: redis.Redis, payments: Payments, number: int) -> None:
    """Processes jobs until stopped. The first thread also claims unacknowledged jobs."""
    next_claim = time.monotonic()
    while not stop.is_set():
        jobs = []
        if number == 0 and time.monotonic() >= next_claim:
            next_claim = time.monotonic() + 1
            jobs = queue.xautoclaim(STREAM, GROUP, NAME, REDELIVER_AFTER_MS, "0-0", count=10)[1]
        if not jobs:
            streams = queue.xreadgroup(GROUP, NAME, {STREAM: ">"}, count=1, block=200)
            jobs = streams[0][1] if streams else []
        for identity, job in jobs:
            try:
                done = payments.pay(job)
            except (QuorlockError, OSError, http.client.HTTPException) as error:
                print(f"{NAME}: {job['order']}: {error!r}", file=sys.stderr)
                emit("failed", job["order"])
                done = False
            if done:
                queue.xack(STREAM, GROUP, identity)


def main() -> None:
    """Runs the worker until SIGTERM."""
    signal.signal(signal.SIGTERM, lambda *_: stop.set())
    nodes = os.environ["QUORLOCK_NODES"].split(",")
    queue = redis.Redis.from_url(os.environ["PAYMENTS_QUEUE"], decode_responses=True, protocol=2)
    prefix = os.environ["QUORLOCK_KEY_PREFIX"]
    with Client(nodes, ttl=TTL_SECONDS, key_prefix=prefix, label=NAME, fencing="required") as client:
        serve_metrics(client)
        threads = [
            threading.Thread(target=consume, args=(queue, Payments(client), number))
            for number in range(THREADS)
        ]
        for thread in threads:
            thread.start()
        emit("ready")
        for thread in threads:
            thread.join()


if __name__ == "__main__":
    main()
