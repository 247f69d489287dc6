"""Fencing: the data store uses fencing tokens to reject writes from a stale lock holder.

A process can pause between checking its lock and writing, and no lock service can prevent that.
Each new holder gets a larger token, so the store can reject a token below the largest it has seen.
"""

from __future__ import annotations

import sqlite3

from nodes import nodes
from quorlock import Client, Guard

store = sqlite3.connect(":memory:")
store.execute("CREATE TABLE document (text TEXT, token INTEGER)")
store.execute("INSERT INTO document VALUES ('', 0)")


def write(guard: Guard, text: str) -> bool:
    """Writes unless a newer lock holder has written. One statement checks and writes atomically.

    The same holder may write again, so an equal token is accepted.
    """
    update = "UPDATE document SET text = ?1, token = ?2 WHERE token <= ?2"
    return store.execute(update, (text, guard.fencing_token)).rowcount == 1


slow, quick = Client(nodes()), Client(nodes())

# Disable renewal to simulate a process that pauses until its lock expires.
late = slow.mutex("example:document").acquire(wait=10, ttl=0.1, renew=False)
late.lost.wait()
print("slow:", late.loss)

with quick.mutex("example:document").using(wait=10) as guard:
    print("quick: write accepted:", write(guard, "by quick"))

# The stale holder writes without checking its lock. The store rejects the old token.
print("slow: write accepted:", write(late, "by slow"))
print("stored:", *store.execute("SELECT text FROM document").fetchone())
