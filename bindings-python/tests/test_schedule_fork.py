"""A client in a forked child that closes its file descriptors, like Celery's embedded beat."""

from __future__ import annotations

import subprocess
import sys

from servers import Servers

PROGRAM = """
import os, sys
from quorlock import Client

client = Client(sys.argv[1:])
client.health()
if os.fork() == 0:
    os.closerange(3, 256)
    reused = [os.open(os.devnull, os.O_RDONLY) for _ in range(32)]
    has_run = client.schedule("report", window=60).run(lambda guard, due: None)
    print(has_run and all(os.path.samestat(os.fstat(each), os.stat(os.devnull)) for each in reused))
    sys.stdout.flush()
    os._exit(0)
sys.exit(os.waitstatus_to_exitcode(os.wait()[1]))
"""


def test_client_does_not_close_a_descriptor_that_the_child_has_reused() -> None:
    with Servers(1) as servers:
        command = [sys.executable, "-c", PROGRAM, *servers.urls]
        child = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
    assert (child.returncode, child.stdout) == (0, "True\n"), child.stderr
