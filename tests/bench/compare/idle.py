"""Waits until the machine's cores are idle, so that a benchmark does not measure other work.

With QUORLOCK_BENCH_BUSY=1, a benchmark starts immediately but cannot store its results. As a script,
this file exits with status 2 if the cores stay busy. It imports only the standard library, because
several benchmarks share it.
"""

from __future__ import annotations

import os
import sys
import time
from pathlib import Path

STAT = Path("/proc/stat")
SAMPLE_SECONDS = 0.5
TIMEOUT_SECONDS = 300
#: The share of all cores' time that other processes may use. Idle servers need a few percent.
BUSY_SHARE_MAX = 0.1
SKIP_VARIABLE = "QUORLOCK_BENCH_BUSY"


class BusyMachineError(Exception):
    """The cores are busy, or may have been busy during the run."""


def wait_for_idle_cores() -> None:
    """Returns after half a second of idle cores. Raises `BusyMachineError` after five minutes."""
    if _skips_wait():
        return
    for number in range(round(TIMEOUT_SECONDS / SAMPLE_SECONDS)):
        share = _busy_share()
        if share <= BUSY_SHARE_MAX:
            return
        if number == 0:
            print(
                f"waiting for idle cores: {share:.0%} in use, and the limit is {BUSY_SHARE_MAX:.0%}",
                file=sys.stderr,
            )
    raise BusyMachineError(
        f"the cores were still busy after {TIMEOUT_SECONDS} s. Stop the other programs, "
        f"or set {SKIP_VARIABLE}=1 to measure without storing the results."
    )


def check_results_can_be_stored() -> None:
    """Raises `BusyMachineError` if the wait is skipped. Call it before a run that stores results."""
    if _skips_wait():
        raise BusyMachineError(
            f"cannot store results, because {SKIP_VARIABLE}=1 skips the wait for idle cores. "
            "Unset the variable, or run without --json."
        )


def _skips_wait() -> bool:
    return os.environ.get(SKIP_VARIABLE) == "1"


def _busy_share() -> float:
    busy_before, total_before = _read_ticks()
    time.sleep(SAMPLE_SECONDS)
    busy, total = _read_ticks()
    return (busy - busy_before) / max(total - total_before, 1)


def _read_ticks() -> tuple[int, int]:
    """Returns the busy and the total clock ticks of all cores since the machine started."""
    # The fields after the eighth count guest time, which the first two already include.
    ticks = [int(field) for field in STAT.read_text().split()[1:9]]
    idle, waiting_for_disk = ticks[3:5]
    return sum(ticks) - idle - waiting_for_disk, sum(ticks)


if __name__ == "__main__":
    try:
        wait_for_idle_cores()
    except BusyMachineError as error:
        print(f"benchmark failed: {error}", file=sys.stderr)
        sys.exit(2)
