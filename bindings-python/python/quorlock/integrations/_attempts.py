"""One attempt of a queued job in a worker, and the questions that each adapter answers about it."""

from __future__ import annotations

import contextlib
import itertools
from abc import ABC, abstractmethod
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING, Generic, TypeVar, cast

from quorlock._runtime._events import logger
from quorlock.async_guard import AsyncGuard
from quorlock.errors import ClientClosedError, QuorlockError
from quorlock.guard import Guard
from quorlock.integrations._acquiring import abandon_ticket, acquire, pause, settled
from quorlock.integrations._jobs import JobRejected
from quorlock.integrations._requeue import requeue_delay, worker_pause

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from quorlock.integrations._jobs import Delivery, Policy
    from quorlock.integrations._keys import AnyClient, Key
    from quorlock.integrations._requeue import Turn

G = TypeVar("G", Guard, AsyncGuard)


@dataclass
class Attempt(ABC, Generic[G]):
    """One delivery of a job that has a ticket, a key, or both.

    An adapter reads the ticket from where its queue stores it, and implements `requeue` and
    `retries_failures`. A blocking adapter runs the coroutines with `run_blocking`.
    """

    client: AnyClient
    ticket: str | None
    policy: Policy
    delivery: Delivery
    busy_delay: float
    has_returned: bool = field(default=False, init=False)
    """Whether the job's function has returned. Its work is then done, and must not be requeued."""

    @abstractmethod
    def requeue(self, turn: Turn | None) -> Awaitable[bool] | bool:
        """Returns the job to its queue without counting a retry. Returns `False` if that failed.

        The job must keep `turn` and `policy.has_started` for its next delivery.
        """

    @abstractmethod
    def retries_failures(self) -> bool:
        """Returns whether the queue may retry the job if this attempt raises an ordinary error."""

    def can_requeue(self) -> bool:
        """Returns `False` if the job must wait for its lock in the worker instead."""
        return True

    async def start(self, key: Callable[[], Key] | None) -> G:
        """Returns the guard under which the job runs. `key` computes the job's key, if it has one.

        Raises:
            JobRejected: The job was requeued if `requeue` is true. Otherwise, drop the job.
        """
        try:
            guard = await self._acquire_or_requeue(None if key is None else key())
        except JobRejected:
            raise
        except Exception:
            if self.ticket is not None and key is not None and not self.retries_failures():
                # The job failed on its key, and no other attempt will adopt the ticket.
                with contextlib.suppress(QuorlockError):
                    await abandon_ticket(self.client, self.ticket)
            raise
        guard._mark_queued_job()
        return cast("G", guard)

    async def requeue_if_closed(self, guard: G) -> bool:
        """Requeues a job that raised after `close()` released its lock. Returns whether it did."""
        if guard.loss != "closed" or self.has_returned:
            return False
        if not self.policy.has_queue or not self.can_requeue():
            return False
        self.policy = self.policy.after_attempts(1)
        return await self._requeue(None, is_closed=True)

    async def _acquire_or_requeue(self, key: Key | None) -> Guard | AsyncGuard:
        waits = itertools.count()
        while True:
            try:
                return await acquire(self.client, self.ticket, key, self.policy, self.delivery)
            except JobRejected as rejection:
                if not rejection.requeue:
                    raise
                turn, cause = rejection.turn, rejection.__cause__
                if self.can_requeue():
                    if await self._requeue(turn, is_closed=isinstance(cause, ClientClosedError)):
                        raise
                elif isinstance(cause, ClientClosedError):
                    raise cause from None
            # The job stays in this worker, so the time since `ready_at` is not a delay of its queue.
            number = None if turn is None else turn.number
            self.delivery = replace(self.delivery, turn=number, ready_at=None)
            delay = requeue_delay(self.busy_delay, next(waits), turn)
            await pause(self.client, worker_pause(self.busy_delay, delay))

    async def _requeue(self, turn: Turn | None, *, is_closed: bool) -> bool:
        is_requeued: bool = await settled(self.requeue(turn))
        if is_requeued and is_closed:
            logger.warning("requeued a job for another worker, because this worker's client is closed")
        return is_requeued
