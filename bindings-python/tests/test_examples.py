"""The examples, as a user runs them: over an embedded node, and over real servers."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest
from pauses import repeat_if_paused
from servers import Servers

EXAMPLES = Path(__file__).parents[2] / "examples" / "python"
ENDS = {
    "01-mutex.py": "balance 100 of 100",
    "02-auto-renew.py": "held the lock for 4x its TTL, result: released",
    "03-try-lock.py": "scheduler 2: free again",
    "04-handoff.py": "delivery 2: already done",
    "05-fencing.py": "stored: by quick",
    "06-decorator.py": "charged True",
    "07-semaphore.py": "maintenance holds 3 printers",
    "08-multi.py": "balances [100, 100], total 200",
    "09-rwlock.py": "15 reads, 0 inconsistent",
    "10-once.py": "scheduler 3: already done",
    "11-leader.py": "2 replicas, 6 steps",
    "13-schedule.py": "9 calls, 3 runs",
    "14-limits.py": "third import for acme: skipped, first import for globex: imported",
    "15-detach.py": "released the lock with its ticket",
    "16-cancel.py": "older run: cancelled, newer run: finished",
}


def test_all_are_listed() -> None:
    assert {path.name for path in EXAMPLES.glob("[01]*.py")} == set(ENDS)


def run(example: str, urls: list[str]) -> None:
    environment = dict(os.environ)
    if urls:
        environment["QUORLOCK_NODES"] = ",".join(urls)
    done = subprocess.run(
        [sys.executable, example],
        cwd=EXAMPLES,
        env=environment,
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    assert done.stdout.splitlines()[-1] == ENDS[example]


@pytest.mark.parametrize(
    "example",
    [
        pytest.param(example, marks=pytest.mark.long("renews a TTL of 1 s"))
        if example == "02-auto-renew.py"
        else example
        for example in ENDS
    ],
)
def test_over_an_embedded_node(example: str) -> None:
    run(example, [])


@pytest.mark.parametrize("example", ENDS)
@pytest.mark.long("slow variation")
def test_over_five_servers(example: str) -> None:
    def on_new_servers() -> None:
        with Servers(5) as five:
            run(example, five.urls)

    # A pause of the machine can expire a short lease.
    repeat_if_paused(example, on_new_servers)
