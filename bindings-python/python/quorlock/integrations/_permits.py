"""Locks a job that has both a ticket and a `limit`. Such a job holds the ticket's lock and a permit."""

from __future__ import annotations

import contextlib
from dataclasses import replace
from typing import TYPE_CHECKING, Any, cast

from quorlock.async_guard import AsyncGuard
from quorlock.errors import QuorlockError
from quorlock.guard import Guard
from quorlock.integrations._jobs import (
    JobSkipped,
    LockHeld,
    abandon,
    abandon_async,
    acquire_for_job,
    acquire_for_job_async,
    adopt_ticket,
    adopt_ticket_async,
    decode_ticket,
    requeue_on_outage,
)

if TYPE_CHECKING:
    from collections.abc import Callable
    from types import TracebackType

    from quorlock._base_guard import Holding
    from quorlock._quorlock import NativeCall, NativeGuard
    from quorlock.async_lock import AsyncLock
    from quorlock.integrations._jobs import Delivery, Policy
    from quorlock.lock import Lock
    from quorlock.options import Span


def adopt_with_permit(text: str, semaphore: Lock, policy: Policy, delivery: Delivery) -> Guard:
    """Acquires a permit, adopts the job's ticket, and returns one guard for both.

    The permit comes first, so that the ticket stays valid if the job must be requeued.

    Raises:
        JobRejected: The job must not run now.
        NotHeldError: The ticket has expired, and `policy` fails such jobs.
    """
    client, ticket = semaphore._client, decode_ticket(text, policy)
    while True:
        try:
            permit = acquire_for_job(semaphore, policy, delivery)
        except JobSkipped:
            with contextlib.suppress(QuorlockError):
                abandon(client, text)
            raise
        try:
            adopted = adopt_ticket(client, text, _without_waiting(policy), delivery)
        except BaseException as error:
            permit.abandon()
            if not isinstance(error, LockHeld) or policy.when_held != "wait":
                raise
            with requeue_on_outage(policy):
                client.mutex(ticket.resource).acquire().abandon()
            continue
        guard = _GuardWithPermit(client, _combine(adopted, permit))
        if permit.is_held:
            return guard
        guard.abandon()


async def adopt_with_permit_async(
    text: str, semaphore: AsyncLock, policy: Policy, delivery: Delivery
) -> AsyncGuard:
    """The asyncio version of `adopt_with_permit`."""
    client, ticket = semaphore._client, decode_ticket(text, policy)
    while True:
        try:
            permit = await acquire_for_job_async(semaphore, policy, delivery)
        except JobSkipped:
            with contextlib.suppress(QuorlockError):
                await abandon_async(client, text)
            raise
        try:
            adopted = await adopt_ticket_async(client, text, _without_waiting(policy), delivery)
        except BaseException as error:
            permit.abandon()
            if not isinstance(error, LockHeld) or policy.when_held != "wait":
                raise
            with requeue_on_outage(policy):
                (await client.mutex(ticket.resource).acquire()).abandon()
            continue
        guard = _AsyncGuardWithPermit(client, _combine(adopted, permit))
        if permit.is_held:
            return guard
        guard.abandon()


def is_permit_ticket(text: str) -> bool:
    """Returns whether a ticket is for a semaphore's permit. See docs/internals/wire-format.md."""
    return text.startswith("qlt2:") and text.split(":")[5:6] == ["semaphore"]


def held_locks(guard: Holding) -> tuple[NativeGuard, ...]:
    """Returns the native guard of each lock that `guard` holds."""
    native: Any = guard._native
    return (native.adopted, native.permit) if isinstance(native, _NativePair) else (native,)


def _without_waiting(policy: Policy) -> Policy:
    """Returns a policy that does not wait for the ticket's lock, whose holder may need the permit."""
    return replace(policy, when_held="retry") if policy.when_held == "wait" else policy


def _combine(adopted: Holding, permit: Holding) -> NativeGuard:
    # The locks outlive these two guards.
    adopted._is_shared = permit._is_shared = True
    return cast("NativeGuard", _NativePair(adopted._native, permit._native))


class _NativePair:
    """A `NativeGuard` that is held only while both an adopted lock and a permit are held.

    The pair has the name and fencing token of the adopted lock. `detach` does not release the
    permit, because the job is still running.
    """

    permit_call: NativeCall
    """The permit's half of the latest call. The guard waits for it after the other half."""

    def __init__(self, adopted: NativeGuard, permit: NativeGuard) -> None:
        self.adopted = adopted
        self.permit = permit

    def __getattr__(self, name: str) -> Any:
        return getattr(self.adopted, name)

    def is_held(self) -> bool:
        return self.adopted.is_held() and self.permit.is_held()

    def remaining(self) -> float:
        return min(self.adopted.remaining(), self.permit.remaining())

    def loss(self) -> str | None:
        return self.adopted.loss() or self.permit.loss()

    def check(self) -> None:
        # A lost permit is reported even after the adopted lock was abandoned.
        if self.permit.loss() is None:
            self.adopted.check()
        self.permit.check()

    def fence_statements(self, dialect: str, done: str | None) -> list[str]:
        self.check()
        return self.adopted.fence_statements(dialect, done)

    def reenter(self) -> _NativePair:
        self.check()
        return _NativePair(self.adopted.reenter(), self.permit.reenter())

    def retain(self) -> _NativePair:
        # A lock that has passed its deadline has nothing left to keep.
        return _NativePair(self.adopted.retain() or self.adopted, self.permit.retain() or self.permit)

    def time_to_deadline(self) -> float:
        return max(self.adopted.time_to_deadline(), self.permit.time_to_deadline())

    def watch(self, *listener: Any) -> None:
        self.adopted.watch(*listener)
        self.permit.watch(*listener)

    def wait_over(self, limit: float) -> bool:
        return self.permit.wait_over(0.0) or self.adopted.wait_over(limit)

    def extend(self, ttl: Any) -> NativeCall:
        self.permit_call = self.permit.extend(ttl)
        return self.adopted.extend(ttl)

    def release(self) -> NativeCall:
        return self._end(self.adopted.release, self.permit.release)

    def complete(self) -> NativeCall:
        return self._end(self.adopted.complete, self.permit.complete)

    def _end(self, adopted: Callable[[], NativeCall], permit: Callable[[], NativeCall]) -> NativeCall:
        if self.permit.loss() is not None:
            # Report the loss, and do not record the job as done.
            self.adopted.abandon()
            return permit()
        self.permit_call = self.permit.release()
        return adopted()

    def abandon(self) -> NativeCall:
        self.permit_call = self.permit.abandon()
        return self.adopted.abandon()


def _take_permit_call(guard: Holding) -> NativeCall | None:
    call: NativeCall | None = vars(guard._native).pop("permit_call", None)
    return call


class _GuardWithPermit(Guard):
    def _run(self, begin: Callable[..., NativeCall], *arguments: Any, **options: Any) -> Any:
        result = super()._run(begin, *arguments, **options)
        # Wait for the permit too, because a worker process may exit right after the job.
        if (call := _take_permit_call(self)) is not None:
            super()._run(lambda: call)
        return result

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        super().__exit__(kind, error, traceback)
        if self._is_detached:
            self.abandon()


class _AsyncGuardWithPermit(AsyncGuard):
    async def extend(self, ttl: Span | None = None) -> None:
        await super().extend(ttl)
        await self._wait_for_permit()

    async def _end_by(self, call: NativeCall) -> Any:
        result = await super()._end_by(call)
        await self._wait_for_permit()
        return result

    async def _wait_for_permit(self) -> None:
        if (call := _take_permit_call(self)) is not None:
            await self._client._ready().run(call)

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        await super().__aexit__(kind, error, traceback)
        if self._is_detached:
            self.abandon()
