"""Handoff: a publisher acquires a lock and passes it to a consumer, which releases it.

The lock stays held during the handoff. If the queue delivers the ticket more than once, only one
consumer can adopt the lock.

For Celery, RQ, arq and Dramatiq, `quorlock.integrations` performs these steps for you.
"""

from __future__ import annotations

from nodes import nodes
from quorlock import Client, NotHeldError, Ticket

publisher, consumer, twin = (Client(nodes()) for _ in range(3))

guard = publisher.mutex("example:payment:42").acquire(wait=10)
before = guard.fencing_token or 0
# The ticket is valid for 30 s. After this call, the publisher's guard no longer holds the lock.
ticket = guard.detach(ttl=30)
print(f"publisher: ticket {ticket.id} for {ticket.resource}")

# Anyone with the encoded ticket can take the lock. Put it in the job data, and do not log it.
job = ticket.encode()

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
