"""Tests of the wait for idle cores, with a fake /proc/stat and without real sleeps."""

from __future__ import annotations

import time
from typing import TYPE_CHECKING

import idle
import pytest

if TYPE_CHECKING:
    from pathlib import Path


@pytest.fixture
def loads(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> list[int]:
    """Returns a list for the busy percentage of each coming sample. Each sleep consumes one entry."""
    percentages: list[int] = []
    stat, ticks = tmp_path / "stat", {"user": 900_000, "idle": 100}

    def write() -> None:
        stat.write_text("cpu  {user} 0 0 {idle} 0 0 0 0 {user} 0\ncpu0 1 2 3 4\n".format(**ticks))

    def sleep(_seconds: float) -> None:
        busy = percentages.pop(0)
        ticks["user"] += busy
        ticks["idle"] += 100 - busy
        write()

    write()
    monkeypatch.setattr(idle, "STAT", stat)
    monkeypatch.setattr(time, "sleep", sleep)
    monkeypatch.delenv(idle.SKIP_VARIABLE, raising=False)
    return percentages


def test_wait_ends_with_the_first_idle_sample(
    loads: list[int], capsys: pytest.CaptureFixture[str]
) -> None:
    """The load since the machine started does not count."""
    loads += [100, 11, 10, 77]
    idle.wait_for_idle_cores()
    idle.check_results_can_be_stored()
    assert loads == [77]
    assert capsys.readouterr().err == "waiting for idle cores: 100% in use, and the limit is 10%\n"


def test_cores_that_stay_busy_fail_the_benchmark(loads: list[int]) -> None:
    """The message names the variable that skips the wait."""
    loads += [50] * 600
    with pytest.raises(idle.BusyMachineError, match=r"after 300 s.*QUORLOCK_BENCH_BUSY=1"):
        idle.wait_for_idle_cores()


def test_skipped_wait_forbids_storing(loads: list[int], monkeypatch: pytest.MonkeyPatch) -> None:
    """Otherwise, figures from a busy machine could be published."""
    loads.append(100)
    monkeypatch.setenv(idle.SKIP_VARIABLE, "1")
    idle.wait_for_idle_cores()
    assert loads == [100]
    with pytest.raises(idle.BusyMachineError, match="cannot store results"):
        idle.check_results_can_be_stored()
