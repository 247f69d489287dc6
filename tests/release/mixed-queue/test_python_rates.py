"""Lets calls and jobs of the previous release and of this version share one rate.

QUORLOCK_PREVIOUS is the directory that contains the previous release's `quorlock` package.
"""

from __future__ import annotations

import contextlib
import os
import re
import subprocess
import sys
import time
from pathlib import Path

import pytest
from servers import Server

CURRENT = Path(__file__).parents[3] / "bindings-python/python"
LIMIT, PERIOD, SECONDS = 10, 0.5, 4

# Prints when each granted call began and ended. Jobs stay in the line, so each version finds the other
# version's entries.
PEER = """
import itertools, sys, threading, time
import quorlock

limit, per, until = int(sys.argv[1]), float(sys.argv[2]), float(sys.argv[3])
client = quorlock.Client(sys.argv[4:])
rate, native, starts = client.rate("api", limit, per=per), client._native, []
has_groups = hasattr(native, "pause_rate")

def call():
    while time.time() < until:
        began = time.time()
        try:
            rate.acquire(wait=1)
            starts.append((began, time.time()))
        except quorlock.LockTimeoutError:
            time.sleep(0.05)

thread = threading.Thread(target=call)
thread.start()
for step in itertools.takewhile(lambda _: time.time() < until, itertools.count()):
    job, group, counts, began = f"job {step % 17}", f"0:account:{step % 3}", step % 4 > 0, time.time()
    request = job, group if has_groups else step % 2 == 0, counts
    if step % 5 == 0:
        rate._run(native.leave_rate, job, *[group][:has_groups])
    elif not rate._run(native.rate_for_job, *request) and counts:
        starts.append((began, time.time()))
    time.sleep(0.01)
thread.join()
for start in starts:
    print(*start)
"""


def script_errors(server: Server) -> int:
    """Returns how many scripts have failed, apart from those that were not in the server's cache."""
    stats = server.command("INFO", "commandstats", "errorstats").decode()
    failed = re.findall(r"cmdstat_eval.*failed_calls=(\d+)", stats)
    assert failed
    return sum(map(int, failed)) - sum(map(int, re.findall(r"NOSCRIPT:count=(\d+)", stats)))


@pytest.mark.parametrize("size", [1, 3])
def test_both_versions_share_a_rate_without_exceeding_it(size: int) -> None:
    with contextlib.ExitStack() as stack:
        servers = [Server() for _ in range(size)]
        for server in servers:
            stack.callback(server.close)
        arguments = [str(LIMIT), str(PERIOD), str(time.time() + SECONDS), *(one.url for one in servers)]
        peers = [
            subprocess.Popen(
                [sys.executable, "-c", PEER, *arguments],
                env={**os.environ, "PYTHONPATH": str(package)},
                stdout=subprocess.PIPE,
                stderr=subprocess.PIPE,
                text=True,
            )
            for package in (Path(os.environ["QUORLOCK_PREVIOUS"]).resolve(), CURRENT)
        ]
        outputs = [peer.communicate(timeout=60) for peer in peers]
        # A client hides a script error on one node by asking the next node.
        errors = [script_errors(server) for server in servers]
    for peer, (out, err) in zip(peers, outputs, strict=True):
        assert peer.returncode == 0, err
        assert out, "one version got no start"
        assert "Traceback" not in err
    assert not any(errors)
    starts = [[float(word) for word in line.split()] for out, _ in outputs for line in out.splitlines()]
    for first, _ in starts:
        assert sum(first <= began and ended < first + PERIOD for began, ended in starts) <= LIMIT
