"""The demo fails if a charge, the limit per customer or a settlement firing violates its rule."""

from __future__ import annotations

import pytest

from journal import Journal
from limits import LimitAudit
from orders import Order
from report import Outcome, verdict
from settlements import SettlementAudit

CUSTOMERS = {"a": "ann", "b": "ann", "c": "ann", "d": "bob"}
ORDERS = [Order(1, 0, order, customer, 100, "EUR", "web") for order, customer in CUSTOMERS.items()]
CHARGES = dict.fromkeys(CUSTOMERS, 1)

Events = list[tuple[str, dict]]


def call(worker: str, order: str, from_ms: int, to_ms: int) -> Events:
    return [(worker, {"e": "provider_call", "o": order, "from_ms": from_ms, "to_ms": to_ms})]


def settlement(replica: str, due: int, **times_ms: int) -> Events:
    return [
        (replica, {"e": f"settlement_{event}", "due": due, "at_ms": at_ms, "why": "LeaseLostError"})
        for event, at_ms in times_ms.items()
    ]


# Ann's third payment starts in the millisecond in which her first payment finishes.
FIRST_CALLS = call("nestjs-1", "a", 0, 50) + call("python-1", "b", 10, 90) + call("c-1", "d", 20, 40)
CALLS = FIRST_CALLS + call("c-1", "c", 50, 70)
FIRST_RUN = settlement("one", 2, started=2000, finished=2400)
RUNS = FIRST_RUN + settlement("two", 4, started=4000, finished=4400)


def judge(calls: Events = CALLS, runs: Events = RUNS, charges: dict[str, int] = CHARGES) -> tuple[str, int]:
    journal = Journal()
    for worker, message in calls + runs:
        journal.record(worker, message)
    limits = LimitAudit(journal.calls, CUSTOMERS, charges.keys() & CUSTOMERS.keys())
    text, exit_code = verdict(
        Outcome(ORDERS, charges), limits, SettlementAudit(journal.settlements, range(2, 5, 2))
    )
    return text.strip(), exit_code


@pytest.mark.parametrize(
    "runs",
    [
        RUNS,
        RUNS + settlement("three", 4, started=3000, failed=3500),
        RUNS + settlement("three", 4, started=3000, finished=3400, failed=3500),
        RUNS + settlement("three", 4, failed=3500),
    ],
    ids=["no failure", "takeover", "lock lost after the work", "error before the start"],
)
def test_a_correct_run_passes(runs: Events) -> None:
    text, exit_code = judge(runs=runs)
    assert exit_code == 0
    assert "FAILED" not in text


@pytest.mark.parametrize("charges", [CHARGES | {"a": 2}, {"a": 1, "b": 1, "c": 1}, CHARGES | {"x": 1}])
def test_a_double_missing_or_unknown_charge_fails(charges: dict[str, int]) -> None:
    assert judge(charges=charges) == ("FAILED: 1 payments were not charged exactly once.", 1)


def test_a_third_concurrent_payment_in_another_language_fails() -> None:
    calls = call("c-1", "c", 49, 70) + FIRST_CALLS
    assert judge(calls=calls) == ("FAILED: 1 payments exceeded the limit of 2 per customer.", 1)


def test_a_charge_without_a_reported_call_fails() -> None:
    assert judge(calls=FIRST_CALLS) == (
        "FAILED: 1 payments were charged without a reported provider call.",
        1,
    )


@pytest.mark.parametrize(
    ("runs", "expected"),
    [
        (FIRST_RUN, "firings were missed"),
        (FIRST_RUN + settlement("two", 4, started=4000, failed=4100), "firings were missed"),
        (RUNS + settlement("three", 4, started=4500, finished=4900), "firings were completed more than once"),
        (FIRST_RUN + settlement("two", 4, started=2399, finished=4400), "runs overlapped another run"),
    ],
    ids=["never started", "no takeover", "repeated", "overlapping"],
)
def test_a_missed_repeated_or_overlapping_settlement_fails(runs: Events, expected: str) -> None:
    assert judge(runs=runs) == (f"FAILED: 1 settlement {expected}.", 1)
