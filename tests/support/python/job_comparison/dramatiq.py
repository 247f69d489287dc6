"""Dramatiq on Redis or RabbitMQ. The worker's own code processes each message in the test's thread."""

from __future__ import annotations

from typing import Any
from unittest import mock

import dramatiq
from dramatiq.brokers.redis import RedisBroker
from dramatiq.common import q_name
from dramatiq.middleware import Middleware, Retries
from dramatiq.results import ResultError, Results
from dramatiq.results.backends.stub import StubBackend
from polling import wait_until
from quorlock.integrations.dramatiq import QuorlockMiddleware, send_locked, send_locked_many

from job_comparison import HOUR, Run

# Dramatiq 1 names these classes with an underscore.
ConsumerThread, WorkerThread = (
    getattr(dramatiq.worker, name, None) or getattr(dramatiq.worker, f"_{name}")
    for name in ("ConsumerThread", "WorkerThread")
)
HOUR_MS = HOUR * 1000
STEPS = ("enqueue", "process_message", "ack", "nack")
HOOKS = ("after_skip_message", *(f"{when}_{step}" for when in ("before", "after") for step in STEPS))
RECEIPT = {"queue_name": "default", "actor_name": "receipt", "args": [], "kwargs": {}, "options": {}}

CASES: dict[str, dict[str, Any]] = {
    "default": {},
    "delay": {"delay": 2 * HOUR_MS},
    "limits": {"max_age": 3 * HOUR_MS, "time_limit": HOUR_MS, "notify_shutdown": True},
    "backoff": {"min_backoff": 2 * HOUR_MS, "max_backoff": 2 * HOUR_MS},
    "priority": {"broker_priority": 3, "tenant": 7},
    "callbacks": {"on_success": "receipt", "on_failure": "receipt", "on_retry_exhausted": "receipt"},
    "pipeline": {"pipe_target": RECEIPT},
    "pipe_ignore": {"pipe_target": {**RECEIPT, "options": {"pipe_ignore": True}}},
    "results": {"store_results": True, "result_ttl": HOUR_MS},
    "actor class": {},
    "generic actor": {},
}


class DramatiqRun(Run):
    """A broker whose last middleware records its hooks."""

    adapter, cases = "dramatiq", CASES

    def connect(self) -> Any:
        """Returns a broker with the default middleware."""
        broker: Any = RedisBroker(url=self.url)  # type: ignore[no-untyped-call]
        self.stack.callback(broker.client.connection_pool.disconnect)
        broker.client.flushall()
        return broker

    def open(self) -> None:
        self.stack.enter_context(self.client)
        # Removes the jitter from the delay of a retry.
        self.stack.enter_context(mock.patch("dramatiq.common.uniform", max))
        self.broker, self.results = self.connect(), StubBackend()
        self.consumers: dict[str, Any] = {}
        self.messages: list[Any] = []
        self.unread: list[str] = []
        self.broker.add_middleware(Results(backend=self.results))  # type: ignore[no-untyped-call]
        self.broker.add_middleware(type("Hooks", (Middleware,), {h: self._hook(h) for h in HOOKS})())
        options: dict[str, Any] = {"broker": self.broker, "actor_name": "pay"}
        if self.mode != "plain":
            self.broker.add_middleware(QuorlockMiddleware(self.client), after=Retries)
            options["lock_key"] = self.key
        dramatiq.actor(broker=self.broker, actor_name="receipt")(print)
        self.actor = self._define_actor(options)

    def _define_actor(self, options: dict[str, Any]) -> Any:
        def pay(invoice: int, currency: str) -> str:
            if not self.work(invoice, currency):
                raise TimeoutError
            return "paid"

        def call(actor: Any, *args: Any, **kwargs: Any) -> Any:
            return ["wrapped", dramatiq.Actor.__call__(actor, *args, **kwargs)]

        if self.case == "generic actor":

            class Pay(dramatiq.GenericActor):
                Meta: Any = type("Meta", (), options)

                def perform(self, invoice: int, currency: str) -> str:
                    return pay(invoice, currency)

            return Pay
        if self.case == "actor class":
            options["actor_class"] = type("Custom", (dramatiq.Actor,), {"__call__": call})
        return dramatiq.actor(**options)(pay)

    def _hook(self, name: str) -> Any:
        def record(_broker: object, message: Any, *_delay: object, **outcome: object) -> None:
            if name == "after_enqueue":
                self.unread.append(message.queue_name)
            if message.actor_name == "pay":
                self.record(name, **outcome)

        return staticmethod(record)

    def send(self) -> None:
        options = {"args": (42,), "kwargs": {"currency": "EUR"}, **CASES[self.case]}
        options["max_retries"] = int(self.outcome == "retry")
        shared = {"delay": options.pop("delay", None), "broker": self.broker}
        rows = [(lock, self.actor.message_with_options(**options)) for lock in self.locks]
        if self.mode == "bulk":
            send_locked_many(self.client, rows, **shared)
        elif self.has_ticket:
            send_locked(self.client, *rows[0], **shared)
        else:
            for _ in rows:
                self.actor.send_with_options(delay=shared["delay"], **options)
        self._read()

    def _fetch(self, queue: str) -> Any:
        if queue not in self.consumers:
            self.consumers[queue] = self.broker.consume(queue, prefetch=100, timeout=10)
            self.stack.callback(lambda: self.consumers[queue].close())
        message = None

        def has_arrived() -> bool:
            nonlocal message
            message = next(self.consumers[queue])
            return message is not None

        wait_until("the broker has the message", has_arrived, 60)
        return message

    def _read(self) -> None:
        while self.unread:
            message = self._fetch(self.unread.pop(0))
            self.record("message" if message.actor_name == "pay" else "follow-up", **message.asdict())
            if message.actor_name == "pay":
                self.messages.append(message)
            else:
                self.consumers[message.queue_name].ack(message)

    def deliver(self, *, loses_ack: bool) -> None:
        message = self.messages.pop(0)
        queue = q_name(message.queue_name)
        if queue != message.queue_name:
            # A worker does this when the delay has ended.
            due = message.copy(queue_name=queue)
            del due.options["eta"]
            self.broker.enqueue(due)
            self.consumers[message.queue_name].ack(message)
            self._read()
            message = self.messages.pop()
        shared: dict[str, Any] = {
            "broker": self.broker,
            "work_queue": mock.Mock(),
            "worker_timeout": 10,
        }
        thread = ConsumerThread(queue_name=queue, prefetch=1, **shared)
        thread.consumer = mock.Mock() if loses_ack else self.consumers[queue]
        WorkerThread(consumers={queue: thread}, **shared).process_message(message)
        try:
            self.record("stored", result=self.results.get_result(message))
        except ResultError as error:
            self.record("stored", error=type(error))
        self._read()
        if loses_ack:
            # A worker does this when it shuts down.
            self.consumers[queue].requeue([message])
            self.consumers[queue].close()
            self.consumers[queue] = self.broker.consume(queue, prefetch=100, timeout=10)
            self.messages.append(self._fetch(queue))
