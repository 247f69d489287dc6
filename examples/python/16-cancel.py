"""Cancelling: a new run breaks the lock of an older run, which stops at its next check."""

from __future__ import annotations

import time
from concurrent.futures import ThreadPoolExecutor

from nodes import nodes
from quorlock import Client, LeaseLostError

client = Client(nodes(), ttl=3)


def build_preview(steps: int) -> str:
    """Cancels any older run, and returns how this run ended."""
    client.break_lock("example:preview:42", reason="a newer run started")
    try:
        with client.mutex("example:preview:42").using(wait=30) as guard:
            for _ in range(steps):
                guard.check()
                time.sleep(0.1)  # One step of your work goes here.
    except LeaseLostError:
        if guard.lost is None or guard.lost.reason != "broken":
            raise
        return "cancelled"
    return "finished"


with ThreadPoolExecutor() as pool:
    older = pool.submit(build_preview, 200)
    while client.inspect("example:preview:42").state == "free":
        time.sleep(0.1)  # Let the older run start.
    newer = build_preview(1)
    print(f"older run: {older.result()}, newer run: {newer}")
