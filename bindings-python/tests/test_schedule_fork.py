"""A client in a forked child that closes its file descriptors, like Celery's embedded beat."""

from __future__ import annotations

import subprocess
import sys

from servers import Servers

PROGRAM = """
import os, sys
from quorlock import Client

client = Client(sys.argv[1:], node_timeout=5)
client.health()
if os.fork() == 0:
    os.closerange(3, 256)
    print(client.schedule("report").run(lambda guard, due: None), flush=True)
    os._exit(0)
sys.exit(os.waitstatus_to_exitcode(os.wait()[1]))
"""


def test_schedule_runs_after_the_child_closed_its_descriptors() -> None:
    with Servers(1) as servers:
        command = [sys.executable, "-c", PROGRAM, *servers.urls]
        child = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
    assert (child.returncode, child.stdout) == (0, "True\n"), child.stderr
