"""A WSGI application that creates, instruments and uses its client at import."""

from __future__ import annotations

import importlib
import os
import threading
import time
from pathlib import Path
from typing import Any

import quorlock.prometheus
from prometheus_client import Counter

uwsgi = importlib.import_module("uwsgi")
main_thread = threading.get_ident()
increment = Counter.inc


def increment_or_stall(counter: Counter, amount: float) -> None:
    """Stalls a background thread of the master in the middle of writing a metric.

    If there is such a thread, every worker inherits a locked mutex and hangs.
    """
    if uwsgi.worker_id() == 0 and threading.get_ident() != main_thread:
        threading.Event().wait()
    increment(counter, amount)


Counter.inc = increment_or_stall  # type: ignore[assignment]
client = quorlock.Client([os.environ["NODE"]], node_timeout=5)
quorlock.prometheus.instrument(client)
client.mutex("start-up").acquire(wait=60).release()
counter = Path(os.environ["COUNTER"])


def application(_environ: Any, start_response: Any) -> list[bytes]:
    """Increments a counter in two steps under a lock. Responds with the process ID and the count."""
    with client.mutex("counter").acquire(wait=60):
        count = int(counter.read_text()) + 1
        time.sleep(0.02)
        counter.write_text(str(count))
    start_response("200 OK", [])
    return [f"{os.getpid()} {count}".encode()]
