"""Handoff: a publisher acquires a lock and passes it to a consumer, which releases it.

The lock stays held during the handoff. If the queue delivers the ticket more than once, only one
consumer can adopt the lock.

For Celery, RQ, arq and Dramatiq, `quorlock.integrations` performs these steps for you.
"""

from __future__ import annotations

from nodes import nodes
from quorlock import Client, NotHeldError, Ticket

publisher, consumer, twin = (Client(nodes()) for _ in range(3))
queue: list[str] = []


def send(ticket: Ticket) -> Ticket:
    """Stands in for a queue."""
    # Anyone with the encoded ticket can take the lock. Put it in the job data, and do not log it.
    queue.append(ticket.encode())
    return ticket


# The job keeps the lock for 30 s in the queue. If `send` raises, the lock is released.
sent = publisher.mutex("example:payment:42").publish(send, ticket_ttl=30)
if sent is None:
    print("publisher: the payment is already queued or running")
    raise SystemExit
print(f"publisher: ticket {sent.id} for {sent.resource}")
before = sent.fencing_token or 0

job = queue.pop()
with consumer.adopt(Ticket.decode(job)) as adopted:
    print("consumer: adopted the lock, fencing token increased:", (adopted.fencing_token or 0) > before)
    try:
        twin.adopt(Ticket.decode(job))
    except NotHeldError as refused:
        print("delivered twice:", refused.message)

try:
    twin.adopt(Ticket.decode(job))
except NotHeldError as refused:
    print("delivered later:", refused.message)
