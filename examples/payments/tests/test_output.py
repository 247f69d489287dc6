"""The demo compares the results of both runs, and lists each injected failure once."""

from __future__ import annotations

import re
import sys

import pytest
import story
from comparison import side_by_side
from journal import Incident, Journal
from limits import Call, LimitAudit
from orders import Order
from progress import Progress
from report import Outcome
from run import Run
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
        ["settlements that ran more than once", "0", "1"],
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
    progress = Progress("With Quorlock", len(ORDERS), ["c-1"])
    progress.show(run.journal)
    progress.show(run.journal, final_count=7)
    print(story.failures(run))
    # On a terminal, this escape sequence erases the previous display.
    *erased, visible = capsys.readouterr().out.split("\x1b[J")
    assert visible.count(failure) == 1
    assert (failure in "".join(erased)) == is_terminal


def test_a_slow_run_logs_five_lines_of_progress(capsys: pytest.CaptureFixture[str]) -> None:
    journal, progress = Journal(), Progress("With Quorlock", 100, [])
    for order in range(100):
        journal.begun -= 60
        journal.charged[str(order)] += 1
        progress.show(journal)
    progress.show(journal, final_count=100)
    assert re.findall(r"(\d+) of 100", capsys.readouterr().out) == ["20", "40", "60", "80", "100"]


def test_effects_follow_their_failure_without_repeats() -> None:
    run = make_run(ONCE, 2, 1)
    add = run.journal.add_incident
    add("c-1 was killed", subject="a")
    add("lock node 4 was paused", subject="lock node 4")
    add("payment a: publisher-1 published a job", is_fault=False)
    for number in range(50):
        add(f"payment a: python-{number} was rejected", is_fault=False, subject="a", kind="refused")
    add("payment a: python-1 recorded the charge", is_fault=False, subject="a", kind="charged")
    assert [line.split(" s  ")[1] for line in story.failures(run).splitlines()[1:]] == [
        "c-1 was killed",
        "    python-0 was rejected",
        "    python-1 recorded the charge",
        "lock node 4 was paused",
    ]


@pytest.mark.parametrize("starts_nodes", [False, True])
def test_the_introduction_announces_node_failures_only_for_local_nodes(starts_nodes: bool) -> None:
    text = story.introduction(ORDERS, starts_nodes).replace("\n", " ")
    assert ("kills one lock node" in text) == starts_nodes
    assert "A ticket is a string that lets one worker adopt (take over) the lock." in text


def test_the_final_count_includes_charges_that_a_killed_worker_did_not_report(
    capsys: pytest.CaptureFixture[str],
) -> None:
    Progress("Without locks", 7, []).show(Journal(), final_count=7)
    assert "7 of 7 payments charged" in capsys.readouterr().out


def test_a_job_is_listed_before_its_charge_even_if_it_is_reported_later() -> None:
    run = make_run(ONCE, 2, 1)
    run.journal.incidents = [
        Incident(1, "killed", True, "a"),
        Incident(3, "charged", False, "a", "charged"),
        Incident(4, "published", False, "a", "published"),
    ]
    assert story.failures(run).endswith("3.0 s      published\n    3.0 s      charged")
