"""Tests of the regression guard's verdicts, the workers and the relay."""

from __future__ import annotations

import json
import platform
import random
import re
import socket
import sys
from contextlib import ExitStack, closing
from pathlib import Path

import main
import pytest
import quorlock
from contenders import CURRENT, Contender, contenders_of
from idle import SKIP_VARIABLE, BusyMachineError
from network import Network
from packages import ROOT, VERSION
from processes import BenchmarkError, Process, Program
from results import Result, Sample
from rows import Row, published_rounds, rows_of
from runner import count_handovers, handover_sample
from storage import store_row

#: A package whose locks take a fixed time on a clock that only the package advances.
FAKE_PACKAGE = """
import contextlib, time
now = 0.0
time.perf_counter = lambda: now
def sleep(seconds):
    global now
    now += seconds
time.sleep = sleep
class Client:
    def __init__(self, *_, **__): pass
    def close(self): pass
    def mutex(self, name): return self
    def using(self, wait):
        global now
        now += {seconds}
        return contextlib.nullcontext()
"""


def result_of(workload: str, pairs: list[tuple[float, float]]) -> Result:
    """Returns a result from pairs of the current and the earlier release's values."""
    contenders = [Contender(CURRENT, "current", Program(())), Contender("old", "earlier", Program(()))]
    rounds = [{CURRENT: Sample(current), "old": Sample(old)} for current, old in pairs]
    return Result(Row("c", workload, 1, 1), contenders, rounds=rounds)


@pytest.mark.parametrize(("speed", "regressions"), [(0.94, ["old"]), (0.96, [])])
def test_changing_machine_load_does_not_change_the_verdict(
    speed: float, regressions: list[str]
) -> None:
    """The load changes between rounds, and every fifth round has an outlier."""
    loads = [random.Random(seed).uniform(1, 6) for seed in range(40)]
    pairs = [(speed * load, load * (1 if number % 5 else 10)) for number, load in enumerate(loads)]
    assert result_of("cycles", pairs).regressions() == regressions


def test_higher_renewal_cost_is_a_regression() -> None:
    """Renewal measures CPU time, so lower is better."""
    assert result_of("renew", [(11, 10)] * 5).regressions() == ["old"]
    assert result_of("renew", [(9, 10)] * 5).regressions() == []


def test_only_rows_near_the_bound_need_more_rounds() -> None:
    """Both rows have the same noise."""
    noise = [0.9, 0.95, 1, 1.05, 1.1] * 2
    assert result_of("cycles", [(0.96 * one, 1) for one in noise]).needs_extra_rounds()
    assert not result_of("cycles", [(1.2 * one, 1) for one in noise]).needs_extra_rounds()


def test_extra_rounds_can_clear_a_regression() -> None:
    """Even five clear rounds may all come from one slow process."""
    result = result_of("cycles", [(0.9, 1)] * 5)
    assert result.needs_extra_rounds()
    result.extra_rounds = result_of("cycles", [(1, 1)] * 20).rounds
    assert (result.regressions(), result.needs_extra_rounds()) == ([], False)


def test_reacquiring_is_not_a_handover() -> None:
    """Waiter 0 of the first process acquires twice before waiter 0 of the second process."""
    assert count_handovers([[1, 0, 2, 0, 4, 1], [3, 0]]) == 2


def test_handover_sample_reports_throughput_and_the_longest_wait() -> None:
    """The second process also increments the counter once after the sample's 500 ms."""
    replies: list[list[float]] = [[3, 2_000, 1, 0, 2, 0, 4, 1], [2, 7_000, 3, 0]]
    assert handover_sample("peer", replies, 5, 500) == Sample(4, acquisitions=8, longest_wait_ms=7)


def test_lost_increment_fails_the_benchmark() -> None:
    """Two holders read the same value, so the counter is lower than the number of increments."""
    with pytest.raises(BenchmarkError, match="peer had concurrent holders"):
        handover_sample("peer", [[1, 0, 1, 0], [1, 0, 2, 0]], 1, 500)


def test_row_patterns_match_whole_parts() -> None:
    """A pattern without a match is an error, because an empty run would pass."""
    rows = main.select_rows(rows_of("c"), ["1 caller, 2 ms"])
    assert [row.servers for row in rows] == [1, 3, 5]
    with pytest.raises(BenchmarkError, match="no row matches"):
        main.select_rows(rows_of("c"), ["5 ms"])


def test_partial_run_keeps_the_other_rows_and_their_version(tmp_path: Path) -> None:
    """Otherwise, a table would attribute old figures to the current release."""
    path = tmp_path / "c.json"
    path.write_text(json.dumps({"rows": [{"title": title, "version": "old"} for title in "abc"]}))
    store_row(path, ["a", "b"], {"title": "a"})
    assert [row["version"] for row in json.loads(path.read_text())["rows"]] == [VERSION, "old"]


@pytest.mark.parametrize("language", ["node", "python", "c"])
def test_published_rows_are_also_in_the_full_run(language: str) -> None:
    """The full run compares each published row with the previous release."""
    assert set(published_rounds(language)) <= set(rows_of(language))


def test_run_without_the_idle_wait_cannot_store_results(monkeypatch: pytest.MonkeyPatch) -> None:
    """The run fails before it measures anything."""
    monkeypatch.setenv(SKIP_VARIABLE, "1")
    monkeypatch.setattr(sys, "argv", ["main.py", "c", "--packages=missing", "--json=out"])
    with pytest.raises(BusyMachineError, match="cannot store results"):
        main.main()


@pytest.mark.parametrize(
    ("language", "pattern"),
    [("node", "paced"), ("python", "threads, paced"), ("python", "asyncio, paced")],
)
def test_paced_caller_sleeps_with_and_without_the_lock(language: str, pattern: str) -> None:
    """Two sleeps of 150 ms leave no time for a second lock in 250 ms, however slow the machine is."""
    package = ROOT / "bindings-node" if language == "node" else Path(quorlock.__file__).parents[1]
    row = main.select_rows(rows_of(language), [pattern])[0]
    program = contenders_of(row, {CURRENT: package})[0].program
    with ExitStack() as stack:
        port = Network(stack, None).servers[0].port
        worker = stack.enter_context(closing(Process(CURRENT, program)))
        worker.send(f"connect redis://127.0.0.1:{port}")
        worker.receive()
        worker.send(f"handover key 1 250 {port} 150")
        assert worker.receive()[0] <= 1


def test_relay_delays_replies() -> None:
    """The relay adds at least half of the round trip, and a busy machine can only add more."""
    with ExitStack() as stack:
        assert Network(stack, None).prepare(1, 2)[1] >= 1


@pytest.mark.parametrize("is_proxy", [False, True])
def test_server_sees_the_clients_address_unless_the_relay_is_a_proxy(is_proxy: bool) -> None:
    """Behind a proxy, Quorlock sends an extra command. Linux has `IP_LOCAL_PORT_RANGE` since 6.3."""
    can_be_direct = tuple(map(int, re.findall(r"\d+", platform.release())[:2])) >= (6, 3)
    with ExitStack() as stack:
        (url,), _ = Network(stack, None, is_proxy).prepare(1, 0.5)
        with socket.create_connection(("127.0.0.1", int(url.rpartition(":")[2])), 10) as connection:
            connection.sendall(b"CLIENT INFO\r\n")
            is_seen = (
                f" addr=127.0.0.1:{connection.getsockname()[1]} " in connection.recv(4096).decode()
            )
    assert is_seen == (can_be_direct and not is_proxy)


@pytest.mark.parametrize(("seconds", "status"), [(0.00104, 0), (0.00107, 1)])
def test_exit_status_reports_a_regression(
    tmp_path: Path,
    seconds: float,
    status: int,
    monkeypatch: pytest.MonkeyPatch,
    capfd: pytest.CaptureFixture[str],
) -> None:
    """The earlier release takes 1 ms per cycle. Counting the 2 ms of work would hide the regression."""
    for name, cycle_seconds in (("new", seconds), ("old", 0.001)):
        (tmp_path / name / "quorlock").mkdir(parents=True)
        (tmp_path / name / "quorlock/__init__.py").write_text(
            FAKE_PACKAGE.format(seconds=cycle_seconds)
        )
    arguments = ["python", "--packages=new", "--earlier=old=old", "--no-peers", "--seconds=0.1"]
    arguments += ["--row=threads, 1 server, 1 caller, loopback", "--json=out"]
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(sys, "argv", ["main.py", *arguments])
    # The packages have a fake clock, so the machine's load does not matter.
    monkeypatch.delenv(SKIP_VARIABLE, raising=False)
    monkeypatch.setattr(main, "wait_for_idle_cores", lambda: None)
    assert (main.main(), "REGRESSION" in capfd.readouterr().out) == (status, bool(status))
    assert json.loads((tmp_path / "out").read_text())["rows"][0]["regressions"] == ["old"] * status
