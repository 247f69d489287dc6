"""Mutex: ten threads increment a shared counter with a non-atomic read and write.

Without the lock, most increments would be lost. Each worker uses a separate client to simulate a
separate process.
"""

from __future__ import annotations

import threading
import time

from nodes import nodes
from quorlock import Client

balance = 0


def add_ten() -> None:
    """Increments the balance ten times."""
    global balance
    with Client(nodes()) as client:
        account = client.mutex("example:account:7")
        for _ in range(10):
            # Wait up to 10 s for the lock. Waiters from all clients are served in FIFO order.
            with account.using(wait=10) as guard:
                seen = balance
                time.sleep(0.001)
                # Check the lock before writing. The check fails if the lock was lost.
                guard.check()
                balance = seen + 1


threads = [threading.Thread(target=add_ten) for _ in range(10)]
for thread in threads:
    thread.start()
for thread in threads:
    thread.join()
print(f"balance {balance} of 100")
