"""Detaching: one request acquires a lock, and a later request in any process releases it."""

from __future__ import annotations

from nodes import nodes
from quorlock import Client, NotHeldError

client = Client(nodes())


def start_editing(document: int) -> str:
    """Locks the document for 15 minutes, and returns the ticket."""
    with client.mutex(f"example:edit:{document}").using(wait=0) as guard:
        return guard.detach(ttl=900).encode()  # The lock stays held after the block.


def stop_editing(ticket: str) -> bool:
    """Releases the lock. Returns whether the ticket still held it."""
    try:
        client.adopt(ticket).release()
    except NotHeldError:
        return False  # The ticket has expired, or was already used.
    return True


ticket = start_editing(42)
assert client.inspect("example:edit:42").state == "held"
assert stop_editing(ticket)  # Call this in any process.
assert client.inspect("example:edit:42").state == "free"
assert not stop_editing(ticket)
print("released the lock with its ticket")
