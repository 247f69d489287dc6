"""Locks and rates for job functions that are called directly, and cannot be requeued."""

import asyncio
import contextlib
import traceback
from collections.abc import Awaitable, Callable, Generator
from typing import Any, TypeVar, cast

from quorlock._arguments._mistakes import warn_of_bare_guard
from quorlock._holding import _holders, _scopes
from quorlock._operations._base_guard import Holding
from quorlock._results._deferred_results import follow
from quorlock._runtime._loop import blocked_loops
from quorlock.async_guard import AsyncGuard
from quorlock.client import Client
from quorlock.guard import Guard
from quorlock.integrations._rules._acquiring import AnyGuard, acquire, run_blocking
from quorlock.integrations._rules._jobs import (
    Delivery,
    JobRejected,
    Policy,
    inspect_returned,
    job_scope,
)
from quorlock.integrations._rules._keys import Key
from quorlock.integrations._rules._pairs import covers
from quorlock.integrations._rules._rates import AnyRate, count_call
from quorlock.rate import Rate

_OnSkip = Callable[[JobRejected], object] | None

T = TypeVar("T")


def _can_reenter(guard: Holding, lock: Key) -> bool:
    """Returns True for a lost guard too, so that re-entering it raises `LeaseLostError`."""
    return guard._client is lock._client and not guard._is_released() and covers(guard, lock)


def enclosing_guard(lock: Key) -> AnyGuard | None:
    """Returns the guard of an enclosing job or locked function that covers `lock`, or `None`."""
    scope = _scopes._innermost.get()
    while scope is not None:
        if _can_reenter(scope.guard, lock):
            guard: AnyGuard = scope.guard
            return guard
        scope = scope.outer
    return None


def reenter_enclosing(lock: Key) -> AnyGuard | None:
    """Re-enters `lock` if the caller or an enclosing job holds it, else returns `None`."""
    guard = enclosing_guard(lock)
    if guard is None:
        guard = next((each for each in _holders.own() if _can_reenter(each, lock)), None)
        if guard is not None and _holders.is_bare(guard):
            warn_of_bare_guard(guard)
    return None if guard is None else guard.reenter()


def acquire_for_call(
    lock: Key, policy: Policy, delivery: Delivery | None = None, on_skip: _OnSkip = None
) -> Guard | None:
    """Acquires or re-enters a blocking `lock`. Returns `None` if the call must be skipped."""
    return cast(
        "Guard | None", run_blocking(_acquire_for_call(lock, policy, delivery or Delivery(), on_skip))
    )


async def _acquire_for_call(
    lock: Key, policy: Policy, delivery: Delivery, on_skip: _OnSkip = None
) -> AnyGuard | None:
    if (reentered := reenter_enclosing(lock)) is not None:
        return reentered
    try:
        return await acquire(lock._client, None, lock, policy.without_queue(), delivery)
    except JobRejected as rejection:
        if on_skip is not None:
            on_skip(rejection)
        return None


@contextlib.contextmanager
def allow_blocking() -> Generator[None]:
    """Lets `Client` block the caller's event loop, which a synchronous job blocks anyway."""
    loop = asyncio._get_running_loop()
    if loop is not None:
        blocked_loops.append(loop)
    try:
        yield
    finally:
        if loop is not None:
            blocked_loops.remove(loop)


def at_rate(rate: AnyRate | None, call: Callable[[], T], *, is_locked: bool) -> Callable[[], T]:
    """Returns a `call` that first waits for a start of a blocking `rate`, under the call's lock."""
    if rate is None:
        return call

    def counted() -> T:
        with allow_blocking():
            run_blocking(count_call(rate, _scopes.current() if is_locked else None))
        return call()

    return counted


def at_rate_async(
    rate: AnyRate | None, call: Callable[[], Awaitable[T]], *, is_locked: bool
) -> Callable[[], Awaitable[T]]:
    """The asyncio version of `at_rate`. A blocking client's I/O runs outside the event loop."""
    if rate is None:
        return call

    async def counted() -> T:
        guard = _scopes.current() if is_locked else None
        if isinstance(rate, Rate):
            await asyncio.to_thread(lambda: run_blocking(count_call(rate, guard)))
        else:
            await count_call(rate, guard)
        return await call()

    return counted


@allow_blocking()
def call_locked(
    lock: Key,
    policy: Policy,
    call: Callable[[], T],
    delivery: Delivery | None = None,
    job_function: object = None,
    on_skip: _OnSkip = None,
) -> T | None:
    """Runs `call` under `lock`. Returns `None` if the call is skipped.

    Pass `job_function` if a queue receives the result instead of a caller. `on_skip` can raise.
    """
    guard = acquire_for_call(lock, policy, delivery, on_skip)
    if guard is None:
        return None
    with guard, job_scope(guard):
        result = call()
        if job_function is None:
            return for_caller(result, guard, policy)
        inspect_returned(result, guard, policy, job_function)
        return result


async def await_locked(lock: Key, policy: Policy, call: Callable[[], Awaitable[T]]) -> T | None:
    """The asyncio version of `call_locked`. A blocking client's I/O runs outside the event loop."""
    guard: Any
    if isinstance(lock._client, Client):
        guard = reenter_enclosing(lock) or await asyncio.to_thread(acquire_for_call, lock, policy)
    else:
        guard = await _acquire_for_call(lock, policy, Delivery())
    if guard is None:
        return None
    if isinstance(guard, AsyncGuard):
        async with guard:
            with job_scope(guard):
                return for_caller(await call(), guard, policy)
    try:
        guard._native.begin_work()
        with job_scope(guard):
            result = for_caller(await call(), guard, policy)
    except BaseException:
        guard.abandon()
        raise
    await asyncio.to_thread(guard.__exit__, None, None, None)
    return result


def for_caller(result: T, guard: Guard | AsyncGuard, policy: Policy) -> T:
    """Returns the result of a direct call. Unlike a queue, the caller can read a generator."""
    followed: T = follow(result, guard, is_current=True) if policy.inspect_result else result
    return followed


@contextlib.contextmanager
def explain_missing_guard(advice: str) -> Generator[None]:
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
