"""The provider's stand-in with faults. The payment's ID selects the fault of its first attempt.

Time is virtual: each stored 500 that the provider returns ages that attempt by seven hours, in the
provider and in the database. The third reply passes the deadline, and the fourth expires the key.
"""

from __future__ import annotations

import threading
import time
from collections import Counter
from typing import TYPE_CHECKING

from payment_shop import SERVER_ERROR, Provider

if TYPE_CHECKING:
    from databases import Database
    from fake_stripe import Json, Reply

#: The fault of each payment whose ID has this remainder modulo `PERIOD`.
FAULTS = {
    1: "declined",
    3: "timeout",
    5: "500 after the charge",
    7: "500 after the charge, with a webhook",
    9: "500 without a charge",
    11: "bank payment",
    13: "failing bank payment",
    15: "bank payment without a webhook",
    17: "outage",
}
PERIOD = 20
METHODS = {
    "declined": "pm_card_visa_chargeDeclined",
    "bank payment": "pm_usBankAccount_success",
    "failing bank payment": "pm_usBankAccount_insufficientFunds",
    "bank payment without a webhook": "pm_usBankAccount_success",
}
#: The programs' timeout for a request, in seconds.
REQUEST_SECONDS = 2
HOURS_PER_ERROR = 7


def _parse(name: str) -> tuple[int, str | None]:
    _, payment, attempt = name.split(":")
    return int(payment), FAULTS.get(int(payment) % PERIOD) if attempt == "1" else None


class FaultyProvider(Provider):
    """Sends each event early, normally or late. Late events wait for `send_late_events`."""

    database: Database

    def __init__(self) -> None:
        super().__init__()
        self.delay = 0.02
        #: How many times each fault has happened.
        self.injected: Counter[str] = Counter()
        self._late: list[Json] = []
        self._senders: list[threading.Thread] = []

    def create_once(self, key: str, parameters: dict[str, str]) -> Reply:
        """Fails before the idempotency layer in an outage, and lets time pass after a stored 500."""
        payment, fault = _parse(key)
        if fault == "outage" and key not in self.calls:
            self.calls.append(key)
            self.injected[fault] += 1
            return 503, SERVER_ERROR[1]
        reply = super().create_once(key, parameters)
        if reply == SERVER_ERROR:
            aged = f"started_at = started_at - interval '{HOURS_PER_ERROR} hours'"
            self.database.query(f"UPDATE payments SET {aged} WHERE id = {payment} AND started = 1")
            self.requests[key].received_at -= HOURS_PER_ERROR * 3600
        return reply

    def create(self, parameters: dict[str, str]) -> Reply:
        """Runs once for each key, until the key expires."""
        _, fault = _parse(parameters["metadata[attempt]"])
        self.injected[fault or "none"] += 1
        if fault == "500 without a charge":
            return SERVER_ERROR
        reply = super().create(parameters)
        if fault == "timeout":
            time.sleep(REQUEST_SECONDS + 1)
        return SERVER_ERROR if fault and fault.startswith("500") else reply

    def emit(self, intent: Json) -> None:
        """Sends an event before the reply, twice at the same time as the reply, or late."""
        payment, fault = _parse(intent["metadata"]["attempt"])
        if fault in ("500 after the charge", "bank payment without a webhook"):
            return
        timing = ("early", "twice", "late")[payment % 3]
        self.injected[f"{timing} webhook"] += 1
        if timing == "early":
            self.send_event(intent)
        elif timing == "late":
            self._late.append(intent)
        else:
            self._send_twice(intent)

    def send_late_events(self) -> None:
        """Sends the late events in reverse order, and waits until all events are accepted."""
        while self._late:
            self.send_event(self._late.pop())
        while self._senders:
            self._senders.pop().join()

    def _send_twice(self, intent: Json) -> None:
        for _ in range(2):
            sender = threading.Thread(target=self.send_event, args=(intent,), daemon=True)
            sender.start()
            self._senders.append(sender)
