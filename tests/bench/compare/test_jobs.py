"""Tests of the job benchmark's counts and verdicts. None of them depends on the machine's speed."""

from __future__ import annotations

import subprocess
import sys
from contextlib import closing
from pathlib import Path

import jobs
import pytest
import quorlock
from job_rows import job_rows
from main import select_rows
from packages import ROOT
from processes import BenchmarkError, Process, Program

ROWS = list(job_rows(is_short=False))


@pytest.mark.parametrize(
    ("pattern", "own_ms", "other_ms", "expected"),
    [
        ("pass", 100, 250, ("2.50", "at least 2.5", "met")),
        ("pass", 100, 240, ("2.40", "at least 2.5", "MISSED")),
        ("large pass", 1400, 100, ("14.00", "at most 14", "met")),
        ("large pass", 1500, 100, ("15.00", "at most 14", "MISSED")),
    ],
)
def test_report_compares_the_paired_ratio_with_the_target(
    pattern: str,
    own_ms: float,
    other_ms: float,
    expected: tuple[str, ...],
    capsys: pytest.CaptureFixture[str],
) -> None:
    """The machine's load changes between rounds, and Quorlock's last round is an outlier."""
    row = select_rows(ROWS, [pattern])[0]
    times = {one.other: [other_ms, 4 * other_ms, other_ms] for one in row.comparisons}
    times[row.own] = [own_ms, 4 * own_ms, 9 * own_ms]
    ratio, target, result = expected
    stored = jobs.report(row, times)["others"][row.comparisons[0].other.name]
    assert f"{stored['ratio']['median']:.2f}" == ratio
    assert f"target of {target} {result}" in capsys.readouterr().out


@pytest.mark.parametrize("counts", ["499 500 9500", "500 499 9500", "500 500 9499"])
def test_wrong_count_fails_the_benchmark(counts: str) -> None:
    """A pass that loses a job or fails a row must not count as fast."""
    row = select_rows(ROWS, ["pass"])[0]
    program = Program((sys.executable, "-c", f"input(); print('1 {counts}')"))
    with (
        closing(Process("quorlock", program)) as worker,
        pytest.raises(BenchmarkError, match=r"instead of \[500, 500, 9500\]"),
    ):
        jobs.sample(worker, row, row.own, row.queued_percent)


@pytest.mark.parametrize(
    "pattern",
    [
        "first pass, 1 server",
        "pass, 3 servers, 2 ms",
        "large pass",
        "celery",
        "celery with threads=8",
        "publish, 2 ms",
        "run, jobs of 2 ms",
    ],
)
def test_short_form_has_correct_counts(pattern: str) -> None:
    """Runs each load with the packages of the working tree."""
    packages = [f"--python={Path(quorlock.__file__).parents[1]}", f"--node={ROOT / 'bindings-node'}"]
    command = [sys.executable, jobs.__file__, "--short", f"--row={pattern}", *packages]
    run = subprocess.run(command, capture_output=True, text=True, check=False)
    assert (run.returncode, "All counts are correct" in run.stdout) == (0, True), run.stderr
