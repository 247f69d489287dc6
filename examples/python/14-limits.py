"""Limits: each customer runs at most two imports at a time, and does not delay other customers."""

from __future__ import annotations

import threading
from concurrent.futures import ThreadPoolExecutor

from nodes import nodes
from quorlock import Client

client = Client(nodes())
started = threading.Semaphore(0)
may_finish = threading.Event()


# The adapters for Celery, RQ, arq and Dramatiq have the same `limit` option. They requeue the job.
@client.locked("example:customer:{customer}", limit=2, when_held="skip")
def import_file(customer: str, is_slow: bool = False) -> str:
    """Imports a file. Returns `None` instead if the customer already has two running imports."""
    if is_slow:
        started.release()
        may_finish.wait()
    return "imported"


with ThreadPoolExecutor() as pool:
    try:
        for _ in range(2):
            pool.submit(import_file, "acme", is_slow=True)
            started.acquire(timeout=30)
        third, other = import_file("acme"), import_file("globex")
    finally:
        may_finish.set()
print(f"third import for acme: {third or 'skipped'}, first import for globex: {other}")
