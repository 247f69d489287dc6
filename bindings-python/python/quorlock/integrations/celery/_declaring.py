"""Creates the base class for tasks with given options."""

# pyright: basic
# Celery's type information is incomplete.

from collections.abc import Callable
from dataclasses import replace

from quorlock.client import Client
from quorlock.integrations._rules._jobs import (
    Expired,
    Policy,
    Unlocked,
    WhenHeld,
    check_client,
)
from quorlock.integrations._rules._merging import with_merging
from quorlock.integrations._rules._rates import check_rate
from quorlock.integrations._rules._requeue import BACKOFF
from quorlock.integrations.celery._calls import (
    check_celery,
)
from quorlock.integrations.celery._task import LockedTask
from quorlock.lock import Lock
from quorlock.once import Once
from quorlock.options import Span, flag_of
from quorlock.rate import Rate


def locked_task(
    client: Client,
    *,
    key: str | Lock | Once | Callable[..., str | Lock | Once] | None = None,
    limit: int | None = None,
    rate: Rate | Callable[..., Rate] | None = None,
    when_held: WhenHeld | None = None,
    expired: Expired = "relock",
    unlocked: Unlocked | None = None,
    busy_delay: float = BACKOFF,
    inspect_result: bool = True,
    lock_direct_calls: bool = True,
    release_key_on_retry: bool = False,
    coalesce: bool = False,
    debounce: Span | None = None,
) -> type[LockedTask]:
    """Returns a `base` for tasks that lock with `client`.

    The tasks still inherit from the task class of your Celery application.

    Args:
        client: Acquires and adopts the locks.
        key: The lock that the task holds whenever it runs, also in a direct call: a format string
            such as `"invoice:{invoice}"`, a lock or a callable, as for `Client.locked`. With a
            run-once lock from `Client.once`, the task is skipped once it has succeeded.
        limit: The maximum number of tasks that run concurrently for each key, from 1 to 1,000. The key
            then names a semaphore instead of a mutex. A task with a ticket also needs a permit, and its
            ticket can be for any lock name. See `docs/tasks/limit-per-customer.md`.
        rate: Limits how many tasks start in a period, across all workers: a rate such as
            `client.rate("api:{tenant}", 5, per=1)`, whose name is a template like `key`, or a callable
            that returns a rate. Each attempt counts one start. A task that is over its rate is always
            requeued, and keeps its ticket and its retries. A direct call waits for up to the client's
            `wait`.
        when_held: What a task does if its lock is held. `"retry"` (default) requeues the task, `"skip"`
            drops it, `"wait"` waits in the worker for up to the client's `wait`, and `"fail"` fails it.
            If you call the function directly, outside a worker, `"retry"` waits for the lock instead.
        expired: What a task does if its ticket expired in the queue. `"relock"` acquires the lock
            again, `"fail"` raises `NotHeldError`, and `"skip"` drops the task.
        unlocked: What a task does if it was published without a ticket. `"lock"` acquires `key`,
            `"fail"` raises `NotHeldError` even with a `key`, and `"run"` runs it without a lock.
            Default: `"lock"` with a `key`, `"run"` with only a `rate`, and otherwise `"fail"`. Set
            `"fail"` for a payment. Without a `key`, a direct call runs without a lock.
        busy_delay: A fixed delay in seconds for requeued tasks. By default, a task whose key is held
            returns at about the time when the key will be free for it.
        inspect_result: If true (default), unfinished work in the result, such as a future, keeps the
            lock until it finishes. See `docs/guides/return-values.md`.
        lock_direct_calls: If true (default), a direct call of the function acquires `key`, or shares
            its caller's lock. If false, a direct call runs without a lock or rate.
        release_key_on_retry: If true, a task without a ticket releases `key` until its retry starts, so
            other tasks with that key can run in between. By default, the retry keeps the key for its
            delay plus one TTL.
        coalesce: If true, the task runs again after every change, but equal messages share a run.
            A message is skipped, and returns `None`, only after a later run has succeeded. Send the
            task after the change has committed, and read the state inside the task. A retry releases
            `key`. See `docs/tasks/run-after-every-change.md`.
        debounce: Works like `coalesce`, and delays each message by this many seconds, up to 900. A
            burst of changes within that time needs one run.
    """
    check_client(client, Client)
    check_rate(client, rate)
    check_celery()
    policy = Policy.of(
        when_held, expired, unlocked, key, inspect_result, limit, busy_delay, lock_direct_calls, rate
    )
    policy = replace(policy, keeps_key=not flag_of("release_key_on_retry", release_key_on_retry))
    settings = {
        "abstract": True,
        "quorlock_client": client,
        "quorlock_policy": with_merging(policy, client, key, coalesce, debounce),
        "quorlock_busy_delay": policy.busy_delay,
        # Without `staticmethod`, a function in a class would become a method.
        "quorlock_key": staticmethod(key) if callable(key) else key,
        "quorlock_rate": staticmethod(rate) if callable(rate) else rate,
    }
    return type("LockedTask", (LockedTask,), settings)
