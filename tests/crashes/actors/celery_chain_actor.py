"""A Celery publisher and worker for a chain. The payment is its first step."""

from __future__ import annotations

import celery_actor
from typing_extensions import override


class QueueActor(celery_actor.QueueActor):
    """The second step has no lock."""

    @override
    def set_up(self) -> None:
        super().set_up()

        def send_receipt() -> None:
            self.ask("continued")

        self.next_step = self.app.task(send_receipt, name="send_receipt").si()

    @override
    def publish(self) -> object:
        if self.has_ticket:
            lock, steps = self.lock(self.client), [self.next_step]
            return self.task.lock_and_apply(lock, ticket_ttl=self.ticket_ttl, chain=steps)
        return (self.task.si() | self.next_step).delay()
