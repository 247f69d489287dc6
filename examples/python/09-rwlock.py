"""Read-write lock: many readers share a price list, and one editor updates it exclusively."""

from __future__ import annotations

import threading
import time

from nodes import nodes
from quorlock import Client

client = Client(nodes())
prices = client.rwlock("example:prices")
# These two values must change together. A read between the two writes would be inconsistent.
files = {"net": 100, "gross": 119}
seen: list[tuple[int, int]] = []


def read() -> None:
    """Reads both values, concurrently with other readers."""
    for _ in range(5):
        with prices.read():
            net = files["net"]
            time.sleep(0.005)
            seen.append((net, files["gross"]))


def edit() -> None:
    """Reads concurrently with the readers, and upgrades to a write lock only to edit."""
    with prices.upgradeable() as guard:
        if files["net"] < 200:
            guard.upgrade(wait=30)
            files["net"] = 200
            time.sleep(0.005)
            files["gross"] = 238
            guard.downgrade()
            print("prices updated, readers can continue")


threads = [threading.Thread(target=work) for work in (read, read, read, edit)]
for thread in threads:
    thread.start()
for thread in threads:
    thread.join()
halves = sum(net * 119 != gross * 100 for net, gross in seen)
print(f"{len(seen)} reads, {halves} inconsistent")
