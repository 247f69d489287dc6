"""Tests the benchmark's exit status with fixed measurements. No test starts a server or a worker."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING
from unittest.mock import MagicMock

import benchmark
import pytest
from bench_tools import BenchmarkError, idle
from contender import DBOS, PLAIN, QUORLOCK
from loads import KILL_POINTS
from run import StalledError

if TYPE_CHECKING:
    from pathlib import Path


def run_benchmark(*arguments: str) -> int:
    """Runs the command for Celery, and returns its exit status."""
    with pytest.MonkeyPatch.context() as patch:
        # The command changes PATH, so restore the variable afterwards.
        patch.setenv("PATH", os.environ["PATH"])
        patch.setattr("sys.argv", ["benchmark", "--queue=celery", *arguments])
        patch.setattr("builds.installed", MagicMock())
        patch.setattr("benchmark.running_postgresql", MagicMock())
        patch.setattr(idle, "wait_for_idle_cores", MagicMock())
        return benchmark.main()


@pytest.fixture
def rounds(monkeypatch: pytest.MonkeyPatch) -> MagicMock:
    """Returns Quorlock's rounds in a row whose contenders make 100 payments per second."""
    contenders = {name: MagicMock(rates=[100] * 7, cpu_ms=dict) for name in (PLAIN, QUORLOCK, DBOS)}
    monkeypatch.setattr("speed._start", lambda *_: (contenders, 0))
    return contenders[QUORLOCK]


@pytest.fixture
def large(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> MagicMock:
    """Returns a correct run of ten payments that misses both targets of the load `large`."""
    for name in ("output", *KILL_POINTS):
        (tmp_path / name).touch()
    run = MagicMock(scheduler_peak=lambda: 300e6, published=lambda: 20)
    run.__enter__.return_value = run
    run.app.directory = tmp_path
    run.volume.payable, run.volume.kills = 10, KILL_POINTS
    run.pay.return_value = (1, {})
    run.server.info.return_value = {"used_memory_peak": 0}
    run.count = lambda sql: 0 if "EXCEPT" in sql else 10
    monkeypatch.setattr("volume_loads.prepared", lambda *_: run)
    monkeypatch.setattr("volume_loads.store_charges", MagicMock())
    return run


@pytest.mark.parametrize(("rate", "is_missed"), [(131, True), (150, False)])
def test_speed_target_is_only_printed(
    rounds: MagicMock, capsys: pytest.CaptureFixture[str], rate: int, *, is_missed: bool
) -> None:
    rounds.rates = [rate] * 7
    assert run_benchmark("--row=instant", "--rounds=7") == 0
    assert ("MISSED celery-instant" in capsys.readouterr().out) == is_missed


def test_wrong_result_of_a_round_fails(rounds: MagicMock) -> None:
    rounds.run.side_effect = BenchmarkError("11 charges do not match 10 payments")
    assert run_benchmark("--row=instant", "--rounds=7") == 2


@pytest.mark.usefixtures("large")
def test_volume_targets_are_only_printed(capsys: pytest.CaptureFixture[str]) -> None:
    assert run_benchmark("--load=large", "--payments=10") == 0
    assert capsys.readouterr().out.count("MISSED celery-large") == 2


def test_duplicate_payment_fails(large: MagicMock, capsys: pytest.CaptureFixture[str]) -> None:
    large.count = lambda sql: 0 if "EXCEPT" in sql else 11
    assert run_benchmark("--load=large", "--payments=10") == 1
    assert "FAILED celery-large: SELECT" in capsys.readouterr().out


def test_stalled_run_fails(large: MagicMock) -> None:
    large.pay.side_effect = StalledError("stalled: 9 of 10 payments")
    assert run_benchmark("--load=large", "--payments=10") == 1
