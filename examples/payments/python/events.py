"""Reports events to the demo."""

from __future__ import annotations

import json
import threading
import time

output = threading.Lock()


def emit(event: str, order: str = "", **more: object) -> None:
    """Prints an event for the demo as one line of JSON."""
    line = json.dumps({"t": time.time() * 1000, "e": event, "o": order, **more})
    with output:
        print(line, flush=True)


def now_ms() -> int:
    """Returns the Unix time in whole milliseconds, like `Date.now()` in the Node.js processes."""
    return time.time_ns() // 1_000_000
