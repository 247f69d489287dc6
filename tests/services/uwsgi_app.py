"""A WSGI application that creates, instruments and uses its client at import."""

from __future__ import annotations

import os
import time
from pathlib import Path
from typing import Any

import quorlock.prometheus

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
