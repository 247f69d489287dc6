"""A Python payment worker. It reads jobs from a Redis stream and holds one lock per payment.

Delivery is at least once. If a job is not acknowledged in time, another worker receives it, even if the first
worker is still running it. The lock prevents a double charge.
"""

from __future__ import annotations

import http.client
import json
import os
import signal
import sys
import threading
import time
from urllib.parse import urlencode

import redis
from quorlock import Client, Guard, LeaseLostError, NotHeldError, QuorlockError, Ticket

NAME = os.environ["PAYMENTS_WORKER"]
LOCKS = os.environ["PAYMENTS_LOCKS"] == "on"
TTL_SECONDS = int(os.environ["PAYMENTS_TTL_MS"]) / 1000
STREAM, GROUP = os.environ["PAYMENTS_STREAM"], "workers"
THREADS = 6
REDELIVER_AFTER_MS = 3_000

stop = threading.Event()
output = threading.Lock()


def emit(event: str, order: str = "", **more: object) -> None:
    """Prints an event for the demo as one line of JSON."""
    line = json.dumps({"t": time.time() * 1000, "e": event, "o": order, **more})
    with output:
        print(line, flush=True)


class Ledger:
    """A client for the ledger service. It reuses one connection."""

    def __init__(self) -> None:
        self._connection = http.client.HTTPConnection(os.environ["PAYMENTS_LEDGER"], timeout=10)

    def begin(self, order: str, token: int) -> tuple[str, int]:
        """Begins a payment. Returns its state (`open`, `charged` or `stale`) and the attempt count."""
        state, begun = self._post("/begin", order=order, token=token).split()
        return state, int(begun)

    def charge(self, order: str, token: int, amount_cents: int) -> bool:
        """Records the charge. Returns false if the fencing token is stale."""
        values = {"order": order, "token": token, "amount_cents": amount_cents, "worker": NAME}
        return self._post("/charge", **values) == "accepted"

    def _post(self, path: str, **values: object) -> str:
        try:
            self._connection.request("POST", f"{path}?{urlencode(values)}")
            return self._connection.getresponse().read().decode().strip()
        except BaseException:
            # A connection with a pending response rejects new requests. Close it so the next call reconnects.
            self._connection.close()
            raise


class Payments:
    """Processes payment jobs sequentially on one thread."""

    def __init__(self, client: Client) -> None:
        self._client = client
        self._ledger = Ledger()

    def pay(self, job: dict[str, str]) -> bool:
        """Processes a job. Returns false if the job must be redelivered."""
        order = job["order"]
        if not LOCKS:
            return self._charge(job, None)
        guard = self._take(order, job["ticket"])
        if guard is None:
            emit("retry", order)
            return False
        try:
            return self._charge(job, guard)
        except LeaseLostError:
            emit("lost", order, how="detected by the lock check before the write")
            return False
        finally:
            guard.release()
            emit("released", order)

    def _take(self, order: str, ticket: str) -> Guard | None:
        """Adopts the publisher's lock, or else acquires a new one. Returns None if the lock is held."""
        begun = time.monotonic()
        try:
            guard = self._client.adopt(Ticket.decode(ticket), ttl=TTL_SECONDS)
            event = "adopted"
        except NotHeldError as error:
            emit("refused", order, why=why(error))
            guard = self._client.mutex(f"payment:{order}").try_acquire()
            event = "reacquired"
        if guard is not None:
            emit(event, order, wait_ms=(time.monotonic() - begun) * 1000)
        return guard

    def _charge(self, job: dict[str, str], guard: Guard | None) -> bool:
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
        time.sleep(int(job["provider_ms"]) / 1000)
        if guard:
            guard.check()
        if not self._ledger.charge(order, token, int(job["amount_cents"])):
            return self._report_stale_token(order)
        emit("charged", order)
        return True

    def _report_stale_token(self, order: str) -> bool:
        """Reports a stale token. The job is redelivered in case the newer holder fails."""
        emit("stale", order)
        emit("lost", order, how="the ledger rejected a stale fencing token")
        return False


def why(error: NotHeldError) -> str:
    """Returns the reason why a ticket was rejected. All workers use the same strings."""
    statuses = {outcome.status for outcome in error.outcomes}
    if "spent" in statuses:
        return "the job was already completed"
    return "another worker holds the lock" if "held_by_another" in statuses else "the ticket expired"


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
