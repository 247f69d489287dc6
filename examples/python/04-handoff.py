"""Handoff: a publisher acquires a lock and passes it to a consumer, which does the work.

The lock stays held during the handoff. If the queue delivers the ticket more than once, only one
consumer does the work.

For Celery, RQ, arq and Dramatiq, `quorlock.integrations` performs these steps for you.
"""

from __future__ import annotations

from nodes import nodes
from quorlock import Client, Guard, Ticket

publisher, consumer = Client(nodes()), Client(nodes())
queue: list[str] = []


def send(ticket: Ticket) -> str:
    """Stands in for a queue."""
    # Anyone with the encoded ticket can take the lock. Put it in the job data, and do not log it.
    queue.append(ticket.encode())
    return ticket.id


def pay(guard: Guard) -> str:
    """Does the job's work. If it raises, the next delivery runs the job again."""
    return f"paid {guard.resource}"


# The job keeps the lock for 30 s in the queue. If `send` raises, the lock is released.
sent = publisher.mutex("example:payment:42").publish(send, ticket_ttl=30)
print("publisher:", f"sent ticket {sent}" if sent else "the payment is already queued or running")

for delivery, job in enumerate(queue * 2, 1):
    # Acknowledge the job if `handle` returns. If it raises, have the job redelivered.
    print(f"delivery {delivery}:", consumer.handle(job, pay) or "already done")
