"""Fencing: the database rejects the transaction of a stale lock holder.

A process can pause between checking its lock and writing, and no lock service can prevent that.
Each new holder gets a larger token, and `guard.fence()` compares the token in the transaction.
"""

from __future__ import annotations

import sqlite3

from nodes import nodes
from quorlock import Client, Guard, LeaseLostError

db = sqlite3.connect(":memory:")
# `quorlock schema --dialect sqlite` prints the first table.
db.executescript("""
CREATE TABLE quorlock_fences (
    name CHAR(32) PRIMARY KEY, token BIGINT NOT NULL, updated_at TEXT NOT NULL
);
CREATE TABLE document AS SELECT '' AS text;
""")


def write(guard: Guard, text: str) -> bool:
    """Writes in a fenced transaction. Returns `False` if the lock was lost."""
    try:
        with db:
            guard.fence(db.execute, dialect="sqlite")
            db.execute("UPDATE document SET text = ?", (text,))
    except LeaseLostError:
        return False
    return True


slow, quick = Client(nodes()), Client(nodes())

# Disable renewal to simulate a process that pauses until its lock expires.
late = slow.mutex("example:document").acquire(wait=10, ttl=0.1, renew=False)
late.lost.wait()
print("slow:", late.loss)

with quick.mutex("example:document").using(wait=10) as guard:
    print("quick: write accepted:", write(guard, "by quick"))

print("slow: write accepted:", write(late, "by slow"))
print("stored:", *db.execute("SELECT text FROM document").fetchone())
