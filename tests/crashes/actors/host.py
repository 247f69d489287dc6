"""Imports one queue's library, and forks an actor for each line of settings on standard input."""

from __future__ import annotations

import gc
import importlib
import json
import os
import signal
import sys

module = importlib.import_module(f"{sys.argv[1].replace('-', '_')}_actor")
# A collection in an actor would copy the pages that it shares with this process.
gc.freeze()
signal.signal(signal.SIGCHLD, signal.SIG_IGN)
for line in sys.stdin:
    if os.fork() == 0:
        try:
            module.QueueActor(json.loads(line)).run()
        finally:
            os._exit(1)
# The sweep has ended. It started this process in a new group, which contains only the actors.
os.killpg(os.getpid(), signal.SIGKILL)
