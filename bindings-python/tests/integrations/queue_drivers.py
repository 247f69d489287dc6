"""Publishes and delivers jobs one at a time on each Python queue, through the queue's own worker code.

All state is in the Redis broker, and only Quorlock's public API is used. Two releases can therefore
share a queue through these drivers.
"""

from __future__ import annotations

import asyncio
import contextlib
import inspect
import json
import signal
import subprocess
import sys
import time
from abc import ABC, abstractmethod
from datetime import UTC, datetime, timedelta
from typing import TYPE_CHECKING, Any
from unittest import mock

import dramatiq
import redis
from arq.connections import ArqRedis
from arq.constants import job_key_prefix, result_key_prefix, retry_key_prefix
from arq.worker import Retry as ArqRetry
from arq.worker import Worker as ArqWorker
from arq.worker import func
from celery import Celery, Task, current_task, signals
from celery.worker.request import Request
from dramatiq.brokers.stub import StubBroker
from dramatiq.middleware import AgeLimit, Pipelines, Retries
from quorlock import AsyncClient, AsyncGuard, Client, Guard
from quorlock.integrations import arq, celery, rq
from quorlock.integrations.dramatiq import QuorlockMiddleware, give_back, send_locked
from rq import Queue, Retry, SimpleWorker, get_current_job
from rq.job import Job
from rq.scheduler import RQScheduler

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Coroutine

    Work = Callable[[Guard | AsyncGuard | None], Coroutine[Any, Any, object]]

RETRY_DELAY = 60
RETENTION = 86_400
LOCK = "payment"
_RQ_DUE = "quorlock_ticket_due"


class Declined(Exception):
    """The error of a job's work that its queue retries."""


class BrokerDown(redis.ConnectionError):
    """The injected failure of a write to the broker."""


async def settled(value: Any) -> Any:
    """Returns the result of a call on a blocking or an asyncio object."""
    return await value if inspect.isawaitable(value) else value


_CRASH = """
import os, sys, quorlock
ticket, kept, *nodes = sys.argv[1:]
client = quorlock.Client(nodes, ttl=60, connect_timeout=30)

def work(guard):
    try:
        # Let the lock expire early.
        guard.extend(0.1)
    finally:
        os.kill(os.getpid(), 9)

client.handle(ticket, work, keep_queued=int(kept))
"""


def crash_worker(nodes: list[str], keep_queued: int = 0) -> str:
    """Publishes a run-once job that kills its worker. Returns its ticket once the lock is free."""
    with Client(nodes) as client:
        ticket = client.once(LOCK, RETENTION).publish(lambda ticket: ticket.encode())
        assert ticket is not None
        command = [sys.executable, "-c", _CRASH, ticket, str(keep_queued), *nodes]
        assert subprocess.run(command, check=False).returncode == -signal.SIGKILL
        client.mutex(LOCK).acquire(wait=90).release()
    return ticket


class Driver(ABC):
    """A publisher and a worker of one queue, with the options of a row of `jobs.json`."""

    client_class: Any = Client
    delay = 0.0
    """The delay in seconds of the next published job. RQ's `enqueue_locked` has no delay."""
    has_follow_up = False
    """Whether the next published job is followed by a job in the queue `receipts`."""

    def __init__(self, broker: str, nodes: list[str], options: dict[str, Any]) -> None:
        self.url, self.nodes, self.options = broker, nodes, options
        self.retry_delay: int = options.get("retry_delay", RETRY_DELAY)
        # The queue's own options for a message with a lock, and for a Celery task or Dramatiq actor.
        self.message_options: dict[str, Any] = options.get("message", {})
        self.task_options: dict[str, Any] = options.get("task", {})
        self.redis: Any = redis.Redis.from_url(broker)
        self.open()

    def open(self) -> None:
        """Gives the worker a new client."""
        prefix = self.options.get("key_prefix", "")
        self.client = self.client_class(self.nodes, key_prefix=prefix)

    def close_client(self) -> None:
        self.wait_for(self.client.close())

    def close(self) -> None:
        self.close_client()
        self.redis.close()

    def wait_for(self, result: Any) -> Any:
        return result

    def publish(
        self, kind: str, attempts: int = 1, ticket_ttl: float | None = None, **client_options: Any
    ) -> bool:
        """Publishes a job with a lock of `kind`. Returns `False` for a duplicate."""
        ttl = min(ticket_ttl or 10, 10)
        client = self.client_class(self.nodes, ttl=ttl, **client_options)
        lock = {"none": None, "mutex": LOCK, "once": client.once(LOCK, RETENTION)}[kind]
        try:
            self.sent = self.wait_for(self._publish(client, lock, attempts, ticket_ttl))
        finally:
            self.wait_for(client.close())
        return self.sent is not None

    def deliver(self, work: Work, *, again: bool = False) -> str:
        """Delivers the next job, or the last one `again`. Returns the outcome as in `jobs.json`."""
        has_run = False

        async def recorded(guard: Guard | AsyncGuard | None) -> object:
            nonlocal has_run
            has_run = True
            return await work(guard)

        self.work = recorded
        self.before = self._dump()
        outcome: str | None = self.wait_for(self._deliver(again))
        return outcome or ("completed" if has_run else "skipped")

    def forget(self) -> None:
        """Restores the broker's data from before the last delivery."""
        self._restore(self.before)

    def die_in_requeue(self, work: Work) -> None:
        """Delivers the next job, and discards all writes from the one that requeues it."""
        owner, name = self._requeuer()
        write, dumps = getattr(owner, name), []

        def dump_and_write(*args: Any, **options: Any) -> Any:
            dumps.append(self._dump())
            return write(*args, **options)

        with mock.patch.object(owner, name, dump_and_write):
            assert self.deliver(work) == "requeued"
        self._restore(dumps[0])
        self._recover()

    def requeue_rejected(self) -> contextlib.AbstractContextManager[Any]:
        """Rejects the adapter's first write for a requeue."""
        owner, name = self._requeuer(is_own=True)
        write, errors = getattr(owner, name), [BrokerDown()]

        def reject_once(*args: Any, **options: Any) -> Any:
            if errors:
                raise errors.pop()
            return write(*args, **options)

        return mock.patch.object(owner, name, reject_once)

    def follow_ups(self) -> int:
        return int(self.redis.llen("receipts"))

    def _dump(self) -> list[tuple[bytes, int, bytes | None]]:
        return [
            (key, max(self.redis.pttl(key), 0), self.redis.dump(key)) for key in self.redis.scan_iter()
        ]

    def _restore(self, dump: list[tuple[bytes, int, bytes | None]]) -> None:
        self.redis.flushall()
        for key, ttl_ms, value in dump:
            if value is not None:
                self.redis.restore(key, ttl_ms, value)

    def _requeuer(self, *, is_own: bool = False) -> tuple[Any, str]:
        """Returns the method that requeues a job. With `is_own`, one that the adapter itself calls."""
        return self._sender()

    @abstractmethod
    def _recover(self) -> None:
        """Does what the queue does with the job of a dead worker."""

    @abstractmethod
    def remove(self) -> None:
        """Removes the queued job, and releases its lock if the guide requires a call for that."""

    @abstractmethod
    def due_in(self) -> float:
        """Returns the seconds until the job that was just requeued is due."""

    def worker_options(self) -> dict[str, Any]:
        names = ("key", "limit", "rate", "expired", "unlocked", "when_held", "retry_ttl")
        options: dict[str, Any] = {
            name: self.options[name]
            for name in (*names, "release_key_on_retry")
            if name in self.options
        }
        if "busy_ms" in self.options:
            options["busy_delay"] = self.options["busy_ms"] // 1000
        if self.options.get("key_is_once"):
            options["key"] = lambda *_: self.client.once(self.options["key"], RETENTION)
        return options

    def run_work(self) -> object:
        """Runs the work in a blocking job, and returns its result."""
        guard = None
        with contextlib.suppress(LookupError):
            guard = Guard.current()
        try:
            self.work(guard).send(None)
        except StopIteration as stop:
            return stop.value
        return None

    def reply_lost(self) -> contextlib.AbstractContextManager[Any]:
        """Raises after the broker has accepted a published job."""
        owner, name = self._sender()
        send = getattr(owner, name)

        def blocking(*args: Any, **options: Any) -> None:
            send(*args, **options)
            raise BrokerDown

        async def awaited(*args: Any, **options: Any) -> None:
            await send(*args, **options)
            raise BrokerDown

        return mock.patch.object(
            owner, name, awaited if inspect.iscoroutinefunction(send) else blocking
        )

    @abstractmethod
    def _sender(self) -> tuple[Any, str]:
        """Returns the class and the name of the method that sends a job."""

    @abstractmethod
    def broker_down(self) -> contextlib.AbstractContextManager[Any]:
        """Rejects the write that carries a new ticket to the broker."""

    @abstractmethod
    def give_back(self) -> Awaitable[bool] | bool:
        """Releases the lock of the job that was published last."""

    @abstractmethod
    def _publish(self, client: Any, lock: Any, attempts: int, ticket_ttl: float | None) -> Any: ...

    @abstractmethod
    def _deliver(self, again: bool) -> Awaitable[str | None] | str | None:
        """Returns `failed`, `retried` or `requeued`, or else `None`."""


class CeleryDriver(Driver):
    """Executes each message as a Celery worker's `Request`."""

    def _task(self, client: Client, **options: Any) -> Any:
        app = Celery(broker=self.url, set_as_current=False)
        if timeout := self.options.get("visibility_timeout"):
            app.conf.broker_transport_options = {"visibility_timeout": timeout}

        def pay(task: Any, attempts: int) -> object:
            try:
                return self.run_work()
            except Declined as error:
                raise task.retry(
                    exc=error, countdown=self.retry_delay, max_retries=attempts - 1
                ) from None

        base = celery.locked_task(client, **options)
        return app.task(
            pay, name="pay", base=base, bind=True, shared=False, lazy=False, **self.task_options
        )

    def broker_down(self) -> contextlib.AbstractContextManager[Any]:
        return mock.patch.object(Task, "apply_async", side_effect=BrokerDown)

    def _sender(self) -> tuple[Any, str]:
        return Task, "apply_async"

    def send_own_message(self, delay: int, *, with_ticket: bool = True) -> None:
        """Sends the running job to its queue again, without a retry."""
        request = current_task.request
        if with_ticket:
            current_task.signature_from_request().apply_async(countdown=delay)
        else:
            current_task.apply_async(request.args, countdown=delay, task_id=request.id)

    def give_back(self) -> bool:
        return bool(self._task(self.client).give_back(self.sent))

    def _publish(self, client: Any, lock: Any, attempts: int, ticket_ttl: float | None) -> Any:
        task = self._task(client)
        link = task.app.signature("receipt", queue="receipts") if self.has_follow_up else None
        with task.app:
            if lock is None:
                return task.apply_async((attempts,), link=link)
            return task.lock_and_apply(
                lock,
                (attempts,),
                ticket_ttl=ticket_ttl,
                countdown=self.delay,
                link=link,
                **self.message_options,
            )

    def _recover(self) -> None:
        self.redis.rpush("celery", self.redis.get("last"))

    def remove(self) -> None:
        with (task := self._task(self.client)).app:
            assert celery.purge_locked(task.app) == 1

    def due_in(self) -> float:
        eta = json.loads(self.redis.lindex("celery", 0))["headers"]["eta"]
        return datetime.fromisoformat(eta).timestamp() - time.time()

    def _deliver(self, again: bool) -> str | None:
        task, states = self._task(self.client, **self.worker_options()), []

        def record(state: str, **_: object) -> None:
            states.append(state)

        if again:
            self.redis.rpush("celery", self.redis.get("last"))
        self.redis.set("last", self.redis.lindex("celery", -1))
        with task.app, task.app.connection_for_read() as connection:
            message = task.app.amqp.queues["celery"](connection.default_channel).get(no_ack=True)
            queued = self.redis.llen("celery")
            signals.task_postrun.connect(record)
            try:
                Request(message, app=task.app, task=task).execute()
            finally:
                signals.task_postrun.disconnect(record)
        if states == ["IGNORED"] and self.redis.llen("celery") > queued:
            return "requeued"
        return {"FAILURE": "failed", "REJECTED": "failed", "RETRY": "retried"}.get(states[0])


class UnsubscribedWorker(SimpleWorker):
    """An RQ worker without the thread for remote commands, which can take a minute to stop."""

    def subscribe(self) -> None: ...


class RqDriver(Driver):
    """Runs a `SimpleWorker` for each job. The option `scheduler=False` removes RQ's scheduler."""

    def broker_down(self) -> contextlib.AbstractContextManager[Any]:
        stack = contextlib.ExitStack()
        stack.enter_context(mock.patch.object(Queue, "enqueue", side_effect=BrokerDown))
        stack.enter_context(mock.patch.object(Job, "save_meta", side_effect=BrokerDown))
        return stack

    def _sender(self) -> tuple[Any, str]:
        return Queue, "enqueue"

    def send_own_message(self, delay: int, *, with_ticket: bool = True) -> None:
        """Sends the running job to its queue again, without a retry."""
        job: Any = get_current_job()
        queue = Queue(connection=self.redis)
        if not with_ticket:
            job.meta = {"step": 2}
        if delay:
            queue.schedule_job(job, datetime.now(UTC) + timedelta(seconds=delay))
        else:
            queue.enqueue_job(job)

    def give_back(self) -> bool:
        return rq.give_back(Queue(connection=self.redis), self.client, self.sent)

    def _publish(self, client: Any, lock: Any, attempts: int, ticket_ttl: float | None) -> Any:
        queue = Queue(connection=self.redis)
        name: Any = "jobs.pay"
        retry = Retry(attempts - 1, self.retry_delay) if attempts > 1 else None
        if lock is None:
            job: Any = queue.enqueue(name, retry=retry)
        else:
            job = rq.enqueue_locked(
                queue, client, lock, name, retry=retry, ticket_ttl=ticket_ttl, **self.message_options
            )
        if self.has_follow_up:
            Queue("receipts", connection=self.redis).enqueue(name, depends_on=job)
        return job

    def follow_ups(self) -> int:
        return Queue("receipts", connection=self.redis).count

    def _requeuer(self, *, is_own: bool = False) -> tuple[Any, str]:
        if is_own:
            return Job, "save_meta"
        return Queue, "schedule_job" if self.options.get("scheduler", True) else "_enqueue_job"

    def _recover(self) -> None:
        Queue(connection=self.redis).started_job_registry.cleanup(time.time() + 3600)

    def remove(self) -> None:
        Job.fetch(self.redis.get("last").decode(), connection=self.redis).delete()

    def due_in(self) -> float:
        due = self.redis.zscore("rq:scheduled:default", self.redis.get("last"))
        if due is None:
            due = Job.fetch(self.redis.get("last").decode(), connection=self.redis).meta[_RQ_DUE]
        return float(due - time.time())

    def _deliver(self, again: bool) -> str | None:
        queue = Queue(connection=self.redis)
        if self.options.get("scheduler", True):
            self.redis.set(RQScheduler.get_locking_key(queue.name), 1)
        for job_id in queue.scheduled_job_registry.get_job_ids():
            queue.scheduled_job_registry.requeue(job_id)
        if again:
            queue.remove(self.redis.get("last").decode())
            queue.push_job_id(self.redis.get("last").decode(), at_front=True)
        job = Job.fetch(queue.job_ids[0], connection=self.redis)
        self.redis.set("last", job.id)
        retries_left = job.retries_left or 0
        if _RQ_DUE in job.meta:
            job.meta[_RQ_DUE] = time.time()
            job.save_meta()  # type: ignore[no-untyped-call]

        # With this annotation, a skipped job needs no stored result.
        def pay() -> None:
            return self.run_work()

        function = rq.locked_job(self.client, **self.worker_options())(pay)
        worker = UnsubscribedWorker([queue], connection=self.redis)
        with mock.patch("rq.job.import_attribute", return_value=function):
            worker.work(burst=True, max_jobs=1, logging_level="CRITICAL")
        job.refresh()  # type: ignore[no-untyped-call]
        if job.is_scheduled or _RQ_DUE in job.meta:
            return "requeued" if (job.retries_left or 0) == retries_left else "retried"
        return "failed" if job.is_failed else None


class ArqDriver(Driver):
    """Calls `Worker.run_job` for each job, on one event loop."""

    client_class = AsyncClient

    def __init__(self, broker: str, nodes: list[str], options: dict[str, Any]) -> None:
        super().__init__(broker, nodes, options)
        self.loop = asyncio.new_event_loop()
        self.pool: Any = ArqRedis.from_url(broker)

    def close(self) -> None:
        super().close()
        self.wait_for(self.pool.connection_pool.disconnect())
        self.loop.close()

    def wait_for(self, result: Any) -> Any:
        return self.loop.run_until_complete(result)

    def broker_down(self) -> contextlib.AbstractContextManager[Any]:
        failing = mock.AsyncMock(side_effect=BrokerDown)
        return mock.patch.multiple(self.pool, enqueue_job=failing, set=failing)

    def _sender(self) -> tuple[Any, str]:
        return ArqRedis, "enqueue_job"

    def give_back(self) -> Awaitable[bool]:
        return arq.give_back(self.pool, self.client, self.sent)

    def _requeuer(self, *, is_own: bool = False) -> tuple[Any, str]:
        return ArqRedis, "decr"

    def _recover(self) -> None:
        """Arq keeps a job in its queue until the job has finished."""

    def remove(self) -> None:
        self.redis.delete("arq:queue")

    def due_in(self) -> float:
        return float(self.redis.zscore("arq:queue", self.redis.hget("last", "id")) / 1000 - time.time())

    def _publish(self, client: Any, lock: Any, attempts: int, ticket_ttl: float | None) -> Any:
        if lock is None:
            return self.pool.enqueue_job("pay", attempts)
        options: dict[str, Any] = {"ticket_ttl": ticket_ttl, "_defer_by": self.delay}
        options.update(self.message_options)
        return arq.enqueue_locked(self.pool, client, lock, "pay", attempts, **options)

    async def _deliver(self, again: bool) -> str | None:
        @arq.locked_job(self.client, **self.worker_options())
        async def pay(ctx: dict[str, Any], attempts: int) -> object:
            guard = None
            with contextlib.suppress(LookupError):
                guard = AsyncGuard.current()
            try:
                return await self.work(guard)
            except Declined:
                if ctx["job_try"] < attempts:
                    raise ArqRetry(defer=self.retry_delay) from None
                raise

        if again:
            job_id, data = self.redis.hmget("last", "id", "data")
            self.redis.delete(result_key_prefix.encode() + job_id)
            self.redis.set(job_key_prefix.encode() + job_id, data)
            self.redis.zadd("arq:queue", {job_id: 1})
        ((job_id, score),) = self.redis.zrange("arq:queue", 0, 0, withscores=True)
        job_id = job_id.decode()
        self.redis.hset("last", mapping={"id": job_id, "data": self.redis.get(job_key_prefix + job_id)})
        tries = int(self.redis.get(retry_key_prefix + job_id) or 0)
        worker = ArqWorker([func(pay, name="pay")], redis_pool=self.pool, handle_signals=False)
        worker.ctx["redis"] = self.pool
        await asyncio.create_task(worker.run_job(job_id, int(score)))
        if worker.jobs_retried:
            return "requeued" if int(self.redis.get(retry_key_prefix + job_id)) == tries else "retried"
        return "failed" if worker.jobs_failed else None


class _ListBroker(StubBroker):
    """Sends messages to a Redis list, so that its worker gets only those that a test delivers."""

    redis: Any
    client: Any
    namespace = "dramatiq"

    def enqueue(self, message: Any, *, delay: int | None = None) -> Any:
        message = message.copy()
        self.emit_before("enqueue", message, delay)
        self.push(message)
        self.redis.set("delay_ms", delay or 0)
        self.emit_after("enqueue", message, delay)
        return message

    def push(self, message: Any) -> None:
        self.redis.rpush("messages" if message.actor_name == "pay" else "receipts", message.encode())


class DramatiqDriver(Driver):
    """Starts a Dramatiq worker for each message."""

    broker: Any

    def _actor(self, client: Client, **options: Any) -> Any:
        names = ("expired", "retry_ttl", "busy_delay")
        shared = {name: options.pop(name) for name in names if name in options}
        # Dramatiq 1.17 uses the middleware's value if a message has `max_retries=0`.
        middleware = [Pipelines(), Retries(max_retries=0), QuorlockMiddleware(client, **shared)]
        broker = _ListBroker(middleware=middleware)
        if "age_limit" in self.options:
            broker.add_middleware(AgeLimit(max_age=self.options["age_limit"]), before=Pipelines)
        broker.redis = broker.client = self.redis

        def pay() -> object:
            try:
                return self.run_work()
            except Declined:
                raise dramatiq.Retry(delay=self.retry_delay * 1000) from None

        options.update(self.task_options)
        key = options.pop("key", None)
        if "rate" not in options:
            options.setdefault("unlocked", "fail" if key is None else "lock")
        return dramatiq.actor(broker=broker, actor_name="pay", lock_key=key, **options)(pay)

    def broker_down(self) -> contextlib.AbstractContextManager[Any]:
        return mock.patch.object(_ListBroker, "push", side_effect=BrokerDown)

    def _sender(self) -> tuple[Any, str]:
        return _ListBroker, "push"

    def send_own_message(self, delay: int, *, with_ticket: bool = True) -> None:
        """Sends the running job to its queue again, without a retry."""
        message = dramatiq.Message.decode(self.redis.get("last"))
        if not with_ticket:
            message.options.clear()
        self.broker.enqueue(message, delay=delay * 1000)

    def give_back(self) -> bool:
        return give_back(self.client, self.sent)

    def _recover(self) -> None:
        self.redis.lpush("messages", self.redis.get("last"))

    def remove(self) -> None:
        assert give_back(self.client, self.redis.lpop("messages"))

    def due_in(self) -> float:
        return int(self.redis.get("delay_ms")) / 1000

    def _publish(self, client: Any, lock: Any, attempts: int, ticket_ttl: float | None) -> Any:
        actor = self._actor(client, unlocked="run")
        message = actor.message_with_options(max_retries=attempts - 1, **self.message_options)
        if self.has_follow_up:
            message.options["pipe_target"] = actor.message().copy(actor_name="receipt").asdict()
        if lock is None:
            return actor.broker.enqueue(message)
        return send_locked(
            client,
            lock,
            message,
            ticket_ttl=ticket_ttl,
            delay=int(self.delay * 1000),
            broker=actor.broker,
        )

    def _deliver(self, again: bool) -> str | None:
        broker = self.broker = self._actor(self.client, **self.worker_options()).broker
        encoded = self.redis.get("last") if again else self.redis.lpop("messages")
        self.redis.set("last", encoded)
        queued = self.redis.llen("messages")
        broker.queues["default"].put(encoded)
        worker = dramatiq.Worker(broker, worker_timeout=10, worker_threads=1)
        worker.start()
        try:
            broker.join("default", fail_fast=False, timeout=60_000)
        finally:
            worker.stop()
        if self.redis.llen("messages") > queued:
            before, after = map(dramatiq.Message.decode, (encoded, self.redis.lindex("messages", -1)))
            is_retry = after.options.get("retries") != before.options.get("retries")
            return "retried" if is_retry else "requeued"
        return "failed" if broker.dead_letters else None


DRIVERS: dict[str, Callable[[str, list[str], dict[str, Any]], Driver]] = {
    "celery": CeleryDriver,
    "rq": RqDriver,
    "arq": ArqDriver,
    "dramatiq": DramatiqDriver,
}
