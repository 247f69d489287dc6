"""The demo compares the results of both runs, and lists each injected failure once."""

from __future__ import annotations

import re
import sys

import pytest
from comparison import side_by_side
from journal import Journal
from limits import Call, LimitAudit
from orders import Order
from progress import Progress
from report import Outcome, with_locks
from run import Run
from sender import Sender
from settlements import Settlement, SettlementAudit

ORDERS = [Order(1, 0, order, "ann", 50_025, "EUR", "web") for order in "abcdefg"]
ONCE = {order.id: 1 for order in ORDERS}


def make_run(charges: dict[str, int], concurrent_calls: int, settlers: int) -> Run:
    calls = [Call("c-1", order.id, 0, 50) for order in ORDERS[:concurrent_calls]]
    limits = LimitAudit(calls, dict.fromkeys(ONCE, "ann"), set(charges))
    runs = [Settlement(f"settler-{index}", 2, 2000, 2400, finished=True) for index in range(settlers)]
    return Run(Outcome(ORDERS, charges), limits, SettlementAudit(runs, range(2, 3)), Journal(), {}, 0)


def test_each_column_has_the_figures_of_its_run() -> None:
    unlocked = make_run(
        {"a": 2, "b": 4, "c": 1, "d": 1, "e": 1, "f": 1}, concurrent_calls=7, settlers=3
    )
    lines = side_by_side(make_run(ONCE, concurrent_calls=2, settlers=1), unlocked).splitlines()
    assert [re.split(r" {2,}", line.strip()) for line in lines] == [
        ["Results", "With Quorlock", "Without locks"],
        ["payments charged exactly once", "7", "4"],
        ["payments charged twice or more", "0", "2"],
        ["payments never charged", "0", "1"],
        ["double charges (all after the first)", "0", "4"],
        ["amount overcharged", "0.00", "2,001.00"],
        ["most concurrent payments per customer", "2", "7"],
        ["payments over the limit of 2", "0", "5"],
        ["settlement firings repeated", "0", "1"],
    ]
    assert len({len(line) for line in lines}) == 1


def test_a_double_charge_with_locks_is_shown() -> None:
    table = side_by_side(make_run({**ONCE, "a": 2}, 2, 1), make_run(ONCE, 2, 1))
    assert re.search(r"double charges .* 1 +0\n", table)


@pytest.mark.parametrize("is_terminal", [False, True])
def test_an_injected_failure_is_listed_once(
    is_terminal: bool, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(sys.stdout, "isatty", lambda: is_terminal)
    run, failure = make_run(ONCE, 2, 1), "c-1 was killed"
    run.journal.add_incident(failure)
    sender = Sender(ORDERS, [], 1.0, lambda _: None)
    progress = Progress("With Quorlock", len(ORDERS), len(ORDERS), ["c-1"])
    progress.show(run.journal, sender, [])
    progress.show(run.journal, sender, [], last=True)
    print(with_locks(run.outcome, run.limits, run.settlements, run.journal, run.retried))
    # On a terminal, this escape sequence erases the previous display.
    *erased, visible = capsys.readouterr().out.split("\x1b[J")
    assert visible.count(failure) == 1
    assert (failure in "".join(erased)) == is_terminal
