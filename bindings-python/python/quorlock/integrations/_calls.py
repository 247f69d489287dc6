"""Locks for job functions that are called directly, without a message that could be requeued."""

from __future__ import annotations

import asyncio
import contextlib
import traceback
from typing import TYPE_CHECKING, Any, TypeVar

from quorlock import _holders, _scopes
from quorlock._base_guard import Holding
from quorlock._deferred_results import follow
from quorlock._loop import blocked_loops
from quorlock.async_semaphore import AsyncSemaphore
from quorlock.integrations._jobs import (
    Delivery,
    JobSkipped,
    Policy,
    acquire_for_job,
    acquire_for_job_async,
    job_scope,
)
from quorlock.integrations._permits import held_locks
from quorlock.semaphore import Semaphore

if TYPE_CHECKING:
    from collections.abc import Callable, Generator

    from quorlock._quorlock import NativeGuard
    from quorlock.async_guard import AsyncGuard
    from quorlock.async_lock import AsyncLock
    from quorlock.guard import Guard
    from quorlock.lock import Lock

T = TypeVar("T")

_MODE_STRENGTH = {"read": 1, "upgradeable": 2, "write": 3}


def covers(guard: Holding, lock: Lock | AsyncLock) -> bool:
    """Returns True if holding `guard` excludes every caller that holding `lock` would exclude."""
    return any(_covers(held, lock) for held in held_locks(guard))


def _covers(guard: NativeGuard, lock: Lock | AsyncLock) -> bool:
    if not set(lock.names) <= set(guard.resources):
        return False
    mode = getattr(lock, "mode", None)
    if mode is not None:
        return _MODE_STRENGTH.get(guard.mode or "", 0) >= _MODE_STRENGTH[mode]
    return guard.mode is None and bool(guard.slots) == isinstance(lock, (Semaphore, AsyncSemaphore))


def _can_reenter(guard: Holding, lock: Lock | AsyncLock) -> bool:
    """Returns True for a lost guard too, so that re-entering it raises `LeaseLostError`."""
    is_released = not guard.is_held and guard.loss is None
    return guard._client is lock._client and not is_released and covers(guard, lock)


def enclosing_guard(lock: Lock | AsyncLock) -> Any:
    """Returns the guard of an enclosing job or locked function that covers `lock`, or `None`."""
    scope = _scopes._innermost.get()
    while scope is not None:
        if _can_reenter(scope.guard, lock):
            return scope.guard
        scope = scope.outer
    return None


def reenter_enclosing(lock: Lock | AsyncLock) -> Any:
    """Re-enters `lock` if the caller or an enclosing job holds it, else returns `None`."""
    held = (guard for guard in _holders.own() if _can_reenter(guard, lock))
    guard = enclosing_guard(lock) or next(held, None)
    return None if guard is None else guard.reenter()


def acquire_for_call(lock: Lock, policy: Policy, delivery: Delivery | None = None) -> Guard | None:
    """Acquires or re-enters `lock`. Returns `None` if the call must be skipped."""
    reentered: Guard | None = reenter_enclosing(lock)
    if reentered is not None:
        return reentered
    try:
        return acquire_for_job(lock, policy.without_queue(), delivery or Delivery())
    except JobSkipped:
        return None


async def acquire_for_call_async(lock: AsyncLock, policy: Policy) -> AsyncGuard | None:
    """Acquires or re-enters `lock`. Returns `None` if the call must be skipped."""
    reentered: AsyncGuard | None = reenter_enclosing(lock)
    if reentered is not None:
        return reentered
    try:
        return await acquire_for_job_async(lock, policy.without_queue())
    except JobSkipped:
        return None


@contextlib.contextmanager
def allow_blocking() -> Generator[None, None, None]:
    """Lets `Client` block the caller's event loop, which a synchronous job blocks anyway."""
    loop = asyncio._get_running_loop()
    if loop is not None:
        blocked_loops.append(loop)
    try:
        yield
    finally:
        if loop is not None:
            blocked_loops.remove(loop)


@allow_blocking()
def call_locked(lock: Lock, policy: Policy, call: Callable[[], T]) -> T | None:
    """Runs `call` under `lock`. Returns `None` if the call is skipped."""
    guard = acquire_for_call(lock, policy)
    if guard is None:
        return None
    with guard, job_scope(guard):
        return for_caller(call(), guard, policy)


def for_caller(result: T, guard: Guard | AsyncGuard, policy: Policy) -> T:
    """Returns the result of a direct call. Unlike a queue, the caller can read a generator."""
    followed: T = follow(result, guard, is_current=True) if policy.inspect_result else result
    return followed


@contextlib.contextmanager
def explain_missing_guard(advice: str) -> Generator[None, None, None]:
    """Adds `advice` to the error that `Guard.current()` raises in a call that has no lock."""
    try:
        yield
    except LookupError as error:
        *_, (frame, _) = traceback.walk_tb(error.__traceback__)
        if frame.f_code is not Holding.current.__code__:
            raise
        raise LookupError(
            "this call has no lock, so there is no current guard. No publisher passed a lock to the "
            "job's function. The function's decorator also has no key (the name of a lock to "
            f"acquire), or has lock_direct_calls=False. {advice}"
        ) from error
