"""An RQ publisher and worker."""

from __future__ import annotations

import time
from typing import Any, override
from unittest import mock

from protocol import POLL_SECONDS, RETRIES_MAX, Actor
from quorlock.integrations import rq as adapter
from quorlock.integrations.rq import _waiting
from redis import Redis
from rq import Queue, Retry, SimpleWorker

actor: Any = None


def charge() -> None:
    """The job. A worker finds it by its name in this module."""
    actor.charge()


class _Worker(SimpleWorker):
    def subscribe(self) -> None:
        """Omits the thread for remote commands, which can take a minute to stop."""

    def prepare_job_execution(self, *args: Any, **kwargs: Any) -> None:
        super().prepare_job_execution(*args, **kwargs)
        actor.ask("delivered")

    def execute_job(self, *args: Any, **kwargs: Any) -> None:
        try:
            super().execute_job(*args, **kwargs)
        finally:
            actor.settle()


class QueueActor(Actor):
    """Runs jobs in the worker's main process."""

    has_scheduler = True

    @override
    def set_up(self) -> None:
        global actor
        self.redis = Redis.from_url(self.broker_url)
        self.queue = Queue(connection=self.redis)
        actor = self
        # The scheduler's lock would not survive a restart of the broker.
        mock.patch.object(_waiting, "_has_scheduler", return_value=self.has_scheduler).start()
        if not self.is_plain:
            self.client = self.new_client()
            self.client.health()
            globals()["charge"] = adapter.locked_job(self.client, **self.options(self.client))(charge)

    @override
    def publish(self) -> object:
        retry = Retry(RETRIES_MAX)
        if self.has_ticket:
            lock = self.lock(self.client)
            return adapter.enqueue_locked(
                self.queue, self.client, lock, charge, ticket_ttl=self.ticket_ttl, retry=retry
            )
        return self.queue.enqueue(charge, retry=retry)

    @override
    def publish_batch(self) -> Any:
        jobs = [(lock, ()) for lock in self.batch(self.client)]
        return adapter.enqueue_locked_many(
            self.queue, self.client, jobs, charge, ticket_ttl=self.ticket_ttl
        )

    @override
    def work(self) -> None:
        scheduled = self.queue.scheduled_job_registry
        while True:
            _Worker([self.queue], connection=self.redis).work(burst=True, logging_level="WARNING")
            time.sleep(4 * POLL_SECONDS)
            # RQ's scheduler would do this after whole seconds.
            for job_id in scheduled.get_job_ids():
                scheduled.requeue(job_id)

    @override
    def recover(self) -> None:
        self.queue.started_job_registry.cleanup(float("inf"))

    @override
    def is_drained(self) -> bool:
        return not self.redis.exists(self.queue.key, self.queue.scheduled_job_registry.key)
