"""Watches how a running RQ job changes itself, as with `enqueue_job`, `schedule_job` or `save_meta`."""

# pyright: basic
# RQ's type information is incomplete.

import contextlib
import functools
from collections.abc import Callable, Generator
from typing import Any

from rq import Queue
from rq.job import Job, JobStatus

from quorlock.integrations._rules._jobs import FIELD


@contextlib.contextmanager
def watching(job: Job, on_change: Callable[[JobStatus | None], None]) -> Generator[None]:
    """Calls `on_change` if the block changes the job's status through the object `job`.

    A status that the object reads from Redis does not count, because another caller can enqueue
    the same job ID. If the block replaces `job.meta`, `save_meta` still stores the ticket.
    """
    if not issubclass(type(job), Job):
        yield
        return
    status = functools.partial(job.get_status, refresh=False)
    known, meta = status(), dict(job.meta)
    # Each queue in which the job may be scheduled, with the job's `enqueued_at` before that.
    candidates: dict[str, object] = {}

    def check() -> None:
        if status() != known:
            on_change(status())

    def reload(method: Callable[..., Any], *args: Any, **kwargs: Any) -> Any:
        nonlocal known
        check()
        try:
            return method(*args, **kwargs)
        finally:
            known = status()

    def save(method: Callable[..., Any], *args: Any, **kwargs: Any) -> Any:
        # Before RQ 2.8, `schedule_job` saves the job without setting its status.
        if (queue := _registered_queue(kwargs.get("pipeline"))) and status() == known:
            candidates[queue] = _enqueued_at(job)
        return method(*args, **kwargs)

    def save_meta(method: Callable[[], Any]) -> Any:
        own = job.meta
        if not isinstance(own, (dict, frozendict)) or FIELD in own or FIELD not in meta:
            return method()
        # A temporary copy, because the job can still change or share its dictionary.
        job.meta = {key: meta[key] for key in meta if str(key).startswith(FIELD)} | own
        try:
            return method()
        finally:
            job.meta = own

    hooks = {"get_status": reload, "refresh": reload, "save": save, "save_meta": save_meta}
    with _intercepting(job, hooks):
        yield
    for name, enqueued_at in candidates.items():
        scheduled = Queue(name, connection=job.connection).scheduled_job_registry
        # RQ's scheduler may already have moved the job to its queue.
        if job.id in scheduled or _enqueued_at(job) != enqueued_at:
            on_change(JobStatus.SCHEDULED)
    check()


def due_time(job: Job) -> float | None:
    """Returns the Unix time for which a queue has scheduled the job, which keeps its `origin`."""
    # `Queue.all()` raises if a subclass has registered a queue with another prefix.
    keys: Any = job.connection.smembers(Queue.redis_queues_keys)
    names = {key.decode().removeprefix(Queue.redis_queue_namespace_prefix) for key in keys}
    with job.connection.pipeline(transaction=False) as pipe:
        for name in {job.origin, *names}:
            pipe.zscore(Queue(name, connection=job.connection).scheduled_job_registry.key, job.id)
        return min((float(due) for due in pipe.execute() if due is not None), default=None)


@contextlib.contextmanager
def _intercepting(job: Job, hooks: dict[str, Callable[..., Any]]) -> Generator[None]:
    """Replaces methods of this object only. Each hook's first argument is the original method."""

    def state_without_hooks() -> object:
        # Otherwise, a copy of the job would save the original job.
        state = getattr(type(job), "__getstate__", vars)(job)
        if not isinstance(state, dict):
            return state
        return {name: value for name, value in state.items() if name not in added}

    methods = {name: functools.partial(hook, getattr(job, name)) for name, hook in hooks.items()}
    wanted = {**methods, "__getstate__": state_without_hooks}
    added = {name: method for name, method in wanted.items() if name not in vars(job)}
    vars(job).update(added)
    try:
        yield
    finally:
        for name in added:
            vars(job).pop(name, None)


def _registered_queue(pipeline: object) -> str | None:
    """Returns the queue that the pipeline's last command registers, as RQ does before adding a job."""
    commands: Any = getattr(pipeline, "command_stack", None)
    with contextlib.suppress(IndexError, TypeError):
        command = commands[-1][0]
        if command[:2] == ("SADD", Queue.redis_queues_keys):
            return str(command[2]).removeprefix(Queue.redis_queue_namespace_prefix)
    return None


def _enqueued_at(job: Job) -> object:
    return job.connection.hget(job.key, "enqueued_at")
