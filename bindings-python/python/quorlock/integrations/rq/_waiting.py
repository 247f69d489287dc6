"""Delays an RQ job that could not acquire its lock or is over its rate, with or without RQ's scheduler.

Only a scheduler returns a job from RQ's registry of scheduled jobs. Without a scheduler, the job
therefore stays in a queue, and its `meta` has the time at which it is due. A worker that receives the
job earlier waits for that time, but requeues the job as soon as it has other work.

A worker reads a queue only if its earlier queues are empty. To let the jobs of a later queue run, the
job waits at the back of that queue. It returns to its own queue before it runs.
"""

# pyright: basic
# RQ's type information is incomplete.

import contextlib
import signal
import threading
import time
from collections.abc import Generator
from typing import Any

from redis.exceptions import RedisError
from rq import Queue, Retry, Worker, worker_registration
from rq.job import Job, JobStatus
from rq.registry import ScheduledJobRegistry
from rq.scheduler import RQScheduler

from quorlock._option_types import TTL_MAX_SECONDS
from quorlock.integrations._rules._jobs import FIELD, REQUEUES, Fields
from quorlock.integrations._rules._requeue import requeue_count

TRIES = f"{FIELD}_tries"
"""The `meta` field that saves a job's retry count while the job is requeued for its lock."""

TTL = f"{FIELD}_job_ttl"
"""The `meta` field that saves RQ's `ttl` option while the job is requeued for its lock."""

DUE = f"{FIELD}_due"
"""The `meta` field with the Unix time at which a job that waits without a scheduler is due."""

HOME = f"{FIELD}_queue"
"""The `meta` field with the name of that job's own queue."""

PUNCTUAL = f"{FIELD}_punctual"
"""The `meta` field of a job that waits for its rate. Other waiting jobs let it pass once it is due."""

ABANDONED_SECONDS = 900
"""RQ considers a job abandoned after up to 90 s without a heartbeat, and checks every 10 minutes."""

# A scheduler resets the TTL of its lock to 61 s every second. A lower TTL shows that it has died.
_DEAD_SCHEDULER_TTLS = range(50)

_POLL_SECONDS = 0.2
# The longest wait in one delivery, which also delays a worker's shutdown.
_WAIT_MAX_SECONDS = 5.0
# The share of a job's time limit that the wait may use. Only a limit with SIGALRM can be paused.
_WAIT_SHARE = 0.1
# A waiting job counts as other work this long after it is due. This limits how often a queue rotates.
_OVERDUE_SECONDS = 1.0
# A later queue can have a long backlog, so a job keeps its priority for a few short delays.
_PRIORITY_REQUEUES, _PRIORITY_SECONDS = 2, 2.0


def requeue(job: Job, fields: Fields, seconds: float) -> Retry:
    """Stores `fields`, and returns the result with which RQ runs `job` again after `seconds`.

    A scheduler accepts only whole seconds, so the delay is then rounded.
    """
    due = time.time() + seconds
    if _has_scheduler(job):
        return _schedule(job, fields, round(seconds))
    job.meta.update(fields)
    return _enqueue(job, due, job.origin, _busy_queue(job, _queues(job, job.origin, due)))


def wait_until_due(job: Job) -> Retry | None:
    """Returns `None` if a delivered job may start. Otherwise, returns the result that requeues it."""
    due, home = job.meta.get(DUE), job.meta.get(HOME)
    if not isinstance(due, float) or not isinstance(home, str):
        return None
    busy = None
    # After an error, the job tries its lock early, which is safe.
    with contextlib.suppress(RedisError):
        job.connection.zrem(_waiting_key(job.origin), job.id)
        if due > time.time():
            with _not_started(job):
                busy = _wait(job, due, _queues(job, home, due))
        if due > time.time() or _is_cancelled(job):
            return _enqueue(job, due, home, busy)
        if job.origin != home:
            return _enqueue(job, due, home, home)
    return None


def finish_requeue(job: Job) -> None:
    """Restores the retry count and `ttl` of a requeued job, and removes an entry left by a crash."""
    if TRIES in job.meta:
        job.number_of_retries = job.meta.pop(TRIES)
        job.ttl = job.meta.pop(TTL, job.ttl)
        job.meta.pop(DUE, None)
        job.meta.pop(HOME, None)
        job.meta.pop(PUNCTUAL, None)
        job.connection.zrem(_scheduled(job).key, job.id)
        save(job, {})


def save(job: Job, fields: Fields) -> None:
    """Adds `fields` to the job's `meta`, and stores it."""
    job.meta.update(fields)
    job.save_meta()  # type: ignore[no-untyped-call]


def _has_scheduler(job: Job) -> bool:
    ttl = job.connection.ttl(RQScheduler.get_locking_key(job.origin))
    return ttl != -2 and ttl not in _DEAD_SCHEDULER_TTLS


def _scheduled(job: Job) -> ScheduledJobRegistry:
    return ScheduledJobRegistry(job.origin, job.connection, serializer=job.serializer)  # type: ignore[no-untyped-call]


def _retry(job: Job, fields: Fields, seconds: int) -> Retry:
    if job.ttl:
        # RQ would apply `ttl` again, and silently delete a job that was delivered in time.
        job.connection.hdel(job.key, "ttl")
        job.connection.persist(job.dependents_key)
        job.meta[TTL], job.ttl = job.ttl, None
    # Since version 2.8, RQ counts a returned `Retry`. Save the count, so that it can be restored.
    tries = job.number_of_retries or 0
    save(job, {**fields, TRIES: tries})
    return Retry(tries + 1, seconds)


def _schedule(job: Job, fields: Fields, seconds: int) -> Retry:
    retry = _retry(job, fields, seconds)
    if seconds:
        # RQ sets the status before it schedules the job, so a crash in between would lose the job.
        # RQ then replaces this time, which is too late to start a second copy before that.
        with job.connection.pipeline() as pipe:
            pipe.zadd(_scheduled(job).key, {job.id: int(time.time()) + seconds + ABANDONED_SECONDS})
            job.set_status(JobStatus.SCHEDULED, pipeline=pipe)
            pipe.execute()
    return retry


def _enqueue(job: Job, due: float, home: str, target: str | None) -> Retry:
    """Returns the result that moves `job` to the back of `target`, or of its current queue."""
    current = job.origin
    name = target or current

    def enqueue(queue: Any, pipeline: Any, **_: Any) -> None:
        del vars(job)["_handle_retry_result"]
        if _is_cancelled(job):
            return
        if name != queue.name:
            queue = type(queue)(
                name,
                connection=queue.connection,
                job_class=queue.job_class,
                serializer=queue.serializer,
            )
        # A second copy would count as other work. RQ's scheduler also keeps only one copy.
        pipeline.lrem(queue.key, 0, job.id)
        if getattr(job, "has_rate_limit", False):
            _yield_slot(job, queue, pipeline)
        else:
            queue._enqueue_job(job, pipeline=pipeline)
        # RQ ends this delivery in the registry of the job's origin.
        job.origin = current
        key = _waiting_key(name)
        pipeline.zremrangebyscore(key, 0, time.time() - _OVERDUE_SECONDS)
        pipeline.zadd(key, {job.id: due - _OVERDUE_SECONDS if PUNCTUAL in job.meta else due})
        pipeline.expire(key, int(TTL_MAX_SECONDS))

    # RQ does not store `None`, which could leave the extra retry of `_not_started` in place.
    job.retries_left = job.retries_left or 0
    retry = _retry(job, {DUE: due, HOME: home}, 0)
    # RQ's method runs in the transaction that ends the delivery. It would always use the current queue,
    # could put the job at the front, and would enqueue a job that was cancelled during its wait.
    vars(job)["_handle_retry_result"] = enqueue
    return retry


def _yield_slot(job: Any, queue: Any, pipeline: Any) -> None:
    """Enqueues `job` after the other jobs of its `rate_limit`, one of which may hold its lock."""
    from rq.rate_limit import RateLimitRegistry  # RQ 2.4 has no such module.

    pipeline.zrem(RateLimitRegistry.from_job(job).allowed_key, job.id)
    job.enqueue_at_front = False
    queue._enqueue_rate_limited_job(job, pipeline=pipeline)
    # With another status, RQ would release the slot that the job may just have received.
    job._status = JobStatus.QUEUED


@contextlib.contextmanager
def _not_started(job: Job) -> Generator[None]:
    """Protects a job that only waits from its time limit, and from the termination of its worker."""
    with contextlib.ExitStack() as restore:
        if hasattr(signal, "setitimer") and threading.current_thread() is threading.main_thread():
            timer = signal.setitimer(signal.ITIMER_REAL, 0)
            restore.callback(signal.setitimer, signal.ITIMER_REAL, *timer)
            # A supervisor can signal the job's process too. The worker exits after this delivery.
            if signal.getsignal(signal.SIGTERM) == signal.SIG_DFL:
                restore.callback(signal.signal, signal.SIGTERM, signal.SIG_DFL)
                signal.signal(signal.SIGTERM, signal.SIG_IGN)
        # If the worker dies, RQ consumes this extra retry instead of failing the job.
        retries = job.retries_left or 0
        restore.callback(job.connection.hset, job.key, "retries_left", str(retries))
        job.connection.hset(job.key, "retries_left", str(retries + 1))
        yield


def _wait(job: Job, due: float, queues: list[str]) -> str | None:
    """Waits for `due`, for a limited time. Returns early with a queue that has other work."""
    share = job.timeout * _WAIT_SHARE if job.timeout and job.timeout > 0 else _WAIT_MAX_SECONDS
    end = min(due, time.time() + min(share, _WAIT_MAX_SECONDS))
    while (busy := _busy_queue(job, queues)) is None and (left := end - time.time()) > 0:
        time.sleep(min(left, _POLL_SECONDS))
    return busy


def _busy_queue(job: Job, queues: list[str]) -> str | None:
    """Returns the queue in which `job` would not block any job that can run, or `None` if none can."""
    with job.connection.pipeline(transaction=False) as pipe:
        for name in queues:
            pipe.llen(_queue(job, name).key)
            pipe.zcount(_waiting_key(name), time.time() - _OVERDUE_SECONDS, "+inf")
        counts = iter(pipe.execute())
    busy = [name for name in queues if next(counts) > next(counts)]
    return max(job.origin, *busy, key=queues.index) if busy else None


def _queues(job: Job, home: str, due: float) -> list[str]:
    """Returns the queues whose jobs a waiting job must let run, in its worker's order."""
    names = _queues_of_worker(job, f"{Worker.redis_worker_namespace_prefix}{job.worker_name}")
    if job.origin not in names:
        return [job.origin]
    end = names.index(job.origin) + 1
    is_brief = requeue_count(job.meta.get(REQUEUES)) <= _PRIORITY_REQUEUES
    if is_brief and due - time.time() <= _PRIORITY_SECONDS:
        return names[:end]

    def is_blocked(name: str) -> bool:
        # A worker that does not read `home` runs the queue's jobs, and must not receive this job.
        workers = worker_registration.get_keys(_queue(job, name))
        return all(home in (_queues_of_worker(job, key) or [home]) for key in workers)

    return [*names[:end], *filter(is_blocked, names[end:])]


def _queues_of_worker(job: Job, key: str) -> list[str]:
    names: Any = job.connection.hget(key, "queues")
    return names.decode().split(",") if names else []


def _queue(job: Job, name: str) -> Queue:
    return Queue(name, connection=job.connection)


def _waiting_key(name: str) -> str:
    """Returns the key of the sorted set with the due time of each waiting job in the queue `name`."""
    prefix = Queue.redis_queue_namespace_prefix.removesuffix("queue:")
    return f"{prefix}{FIELD}_waiting:{name}"


def _is_cancelled(job: Job) -> bool:
    """Returns whether the job was cancelled or deleted. A heartbeat can recreate a deleted key."""
    return job.connection.hget(job.key, "status") in (None, JobStatus.CANCELED.value.encode())
