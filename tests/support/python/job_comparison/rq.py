"""RQ. A `SimpleWorker` executes each job."""

from __future__ import annotations

import copy
import uuid
from typing import Any, ClassVar
from unittest import mock

import redis
import rq
from quorlock.integrations.rq import enqueue_locked, enqueue_locked_many, locked_job
from rq import Callback, Queue, Repeat, Retry, SimpleWorker
from rq.job import Job
from rq.version import VERSION

from job_comparison import HOUR, Run


def pay(invoice: int, currency: str) -> str | Retry:
    run = RqRun.current
    if run.work(invoice, currency):
        return "paid"
    if run.case == "returned retry":
        return Retry(1, HOUR)
    raise TimeoutError


def on_success(_job: Job, _connection: object, result: object) -> None:
    RqRun.current.record("on_success", result=result)


def on_failure(_job: Job, _connection: object, *error: object) -> None:
    RqRun.current.record("on_failure", error=error[1])


class CustomJob(Job):
    """An application's job class."""

    def perform(self) -> Any:
        RqRun.current.record("perform")
        return super().perform()


# A function receives the run, and returns the option's value.
CASES: dict[str, dict[str, Any]] = {
    "default": {},
    "limits": {"job_timeout": "1h", "ttl": 2 * HOUR, "result_ttl": 3 * HOUR, "failure_ttl": 4 * HOUR},
    "description": {"description": "debit", "meta": {"tenant": 7}},
    "at_front": {"at_front": True},
    "job_id": {"job_id": lambda _: f"payment-{uuid.uuid4()}"},
    "depends_on": {"depends_on": lambda run: run.earlier},
    "repeat": {"repeat": Repeat(1, HOUR)},
    "callbacks": {
        "on_success": Callback(on_success),
        "on_failure": Callback(on_failure),
        "on_stopped": Callback(on_failure),
    },
    "pipeline": {"pipeline": lambda run: run.stack.enter_context(run.redis.pipeline())},
    "returned retry": {},
    "job class": {},
}
# The oldest supported RQ lacks these options.
if not VERSION.startswith("2."):
    CASES["job_id"]["unique"] = True
    CASES["webhooks"] = {"webhooks": [rq.Webhook("http://shop.invalid", "finished")]}
    CASES["rate_limit"] = {"rate_limit": rq.RateLimit("provider", 5)}


class RqRun(Run):
    """A queue that already has one job, for `at_front` and `depends_on`."""

    adapter, cases, single_job_cases = "rq", CASES, ("job_id",)
    # A second delivery of a repeating job is its next repetition.
    outcomes: ClassVar = {"repeat": ("success", "failure", "retry")}
    current: ClassVar[RqRun]

    def open(self) -> None:
        RqRun.current, enter = self, self.stack.enter_context
        enter(self.client)
        self.redis: Any = enter(redis.Redis.from_url(self.url))
        self.redis.flushall()
        if self.mode != "plain":
            # The worker imports the function by its name.
            enter(mock.patch(f"{__name__}.pay", locked_job(self.client, key=self.key)(pay)))
        if self.case == "webhooks":
            enter(mock.patch("rq.Webhook.send", side_effect=lambda *_, **__: self.record("webhook")))
        if self.case == "repeat":
            # A run-once job cannot repeat.
            self.locks = [f"payment:{number}" for number in range(len(self.locks))]
        shared = {"connection": self.redis, "job_class": CustomJob if self.case == "job class" else Job}
        self.queue: Any = Queue(**shared)
        self.worker: Any = SimpleWorker([self.queue], **shared)
        self.worker.push_exc_handler(lambda _job, *error: self.record("handler", error=error[1]))  # type: ignore[no-untyped-call]
        self.earlier = self.queue.enqueue(len, "", job_id="earlier")

    def send(self) -> None:
        options = {
            name: value(self) if callable(value) else copy.deepcopy(value)
            for name, value in CASES[self.case].items()
        }
        if self.outcome == "retry" and self.case != "returned retry":
            options["retry"] = Retry(1, HOUR)
        kwargs = {"currency": "EUR"}
        if self.mode == "bulk":
            rows = [(lock, (42,), kwargs) for lock in self.locks]
            enqueue_locked_many(self.queue, self.client, rows, pay, **options)
        elif self.has_ticket:
            enqueue_locked(self.queue, self.client, self.locks[0], pay, 42, kwargs=kwargs, **options)
        else:
            for _ in self.locks:
                self.queue.enqueue(pay, args=(42,), kwargs=kwargs, **options)
        self.record("queue", jobs=self.queue.job_ids)
        if "pipeline" in options:
            options["pipeline"].execute()
        self.queue.remove(self.earlier)
        self.worker.execute_job(self.earlier, self.queue)
        for job_id in self.queue.job_ids:
            self._read(job_id)

    def _read(self, job_id: str) -> None:
        job = self.queue.fetch_job(job_id)
        decoded = {"data": (job.func_name, job.args, job.kwargs), "meta": job.meta}
        self.record(
            "message",
            **job.to_dict(include_result=False) | decoded,
            id=job.id,
            result=job.return_value(),
            expires=round(self.redis.ttl(job.key) / HOUR),
            due=self.redis.zscore(self.queue.scheduled_job_registry.key, job_id),
        )

    def deliver(self, *, loses_ack: bool) -> None:
        if self.phase == "retry":
            (job_id,) = self.queue.scheduled_job_registry.get_job_ids()
            self.queue.scheduled_job_registry.requeue(job_id)
        job = self.queue.fetch_job(self.queue.pop_job_id())
        stored = self.redis.dump(job.key)
        self.worker.execute_job(job, self.queue)
        self._read(job.id)
        if loses_ack:
            self.redis.restore(job.key, 0, stored, replace=True)
            self.queue.push_job_id(job.id)
