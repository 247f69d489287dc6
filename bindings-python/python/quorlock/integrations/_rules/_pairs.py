"""One guard for a job whose ticket and key name different locks. The key can be a permit.

The guard's fence checks both locks, and records `done` once.

If a job with a `limit` is dropped by `when_held="skip"`, its ticket's lock is released. If the job
fails because it cannot acquire a permit, that lock is released unless the queue will retry the job.

A run-once key with the name of the ticket's mutex needs no pair. The worker adopts the ticket as a
run-once lock, and records both as done. If the key belongs to another client object, the worker
releases the ticket and records only the key.
"""

from collections.abc import Callable
from types import TracebackType
from typing import Any, cast

from quorlock._holding._retention import end_span
from quorlock._operations._base_guard import Holding
from quorlock._quorlock import NativeBridge, NativeCall, NativeClient, NativeFence, NativeGuard
from quorlock.async_guard import AsyncGuard
from quorlock.guard import Guard
from quorlock.integrations._rules._keys import Extent, Key
from quorlock.options import Span


def pair(adopted: Guard | AsyncGuard, keyed: Guard | AsyncGuard) -> Guard | AsyncGuard:
    """Returns a guard that replaces the guards of a job's ticket and of its key."""
    # The locks outlive these two guards.
    adopted._owns_lock = keyed._owns_lock = False
    native = cast("NativeGuard", _NativePair(adopted._native, keyed._native))
    return (_AsyncGuardPair if isinstance(adopted, AsyncGuard) else _GuardPair)(adopted._client, native)


def covers(guard: Holding, key: Key) -> bool:
    """Returns whether holding `guard` has every effect that holding `key` would have."""
    both = _pair_of(guard)
    held = [Extent.of_guard(native) for native in ([guard._native] if both is None else both.parts)]
    if all(each.family == "mutex" for each in held):
        # The ticket can be for one of the names of a multi-resource key.
        held.append(Extent("mutex", frozenset().union(*(each.names for each in held))))
    return any(each.covers(Extent.of_key(key)) for each in held)


def once_names(guard: Holding) -> list[str]:
    """Returns the names of the run-once locks that `guard` holds."""
    both = _pair_of(guard)
    return [each.resource for each in ([guard._native] if both is None else both.parts) if each.is_once]


def once_record_time(guard: Holding, key: Key) -> float:
    """Returns the seconds for which completing `guard` would make a worker skip a job with `key`."""
    both, wanted = _pair_of(guard), Extent.of_key(key)
    parts = [guard._native] if both is None else both.parts
    same = (each for each in parts if Extent.of_guard(each) == wanted)
    return max((each.record_time(False) for each in same), default=0.0)


def is_pair(guard: Holding) -> bool:
    """Returns whether `guard` holds a job's key in addition to the lock of its ticket."""
    return _pair_of(guard) is not None


def abandon_key(guard: Holding) -> None:
    """Releases the key that `guard` holds in addition to the lock of its ticket, if there is one."""
    if (native := _pair_of(guard)) is None:
        return
    if isinstance(guard, Guard):
        Guard(guard._client, native.keyed).abandon()
    else:
        native.key_call = native.keyed.abandon()


def abandon_key_lock(guard: Holding) -> None:
    """Like `abandon_key`, but keeps a permit, because the job still counts towards its limit."""
    if (native := _pair_of(guard)) is not None and not native.keyed.slots:
        abandon_key(guard)


def _pair_of(guard: Holding) -> _NativePair | None:
    native = cast("object", guard._native)
    return native if isinstance(native, _NativePair) else None


class _NativePair:
    """A `NativeGuard` that is held only while both an adopted lock and a key are held.

    The pair has the name and fencing token of the adopted lock. `detach` does not release the
    key, because the job is still running.
    """

    key_call: NativeCall
    """The key's half of the latest call. The guard waits for it after the other half."""

    def __init__(self, adopted: NativeGuard, keyed: NativeGuard) -> None:
        self.adopted = adopted
        self.keyed = keyed

    def __getattr__(self, name: str) -> Any:
        return getattr(self.adopted, name)

    @property
    def parts(self) -> tuple[NativeGuard, NativeGuard]:
        return self.adopted, self.keyed

    @property
    def is_once(self) -> bool:
        return self.adopted.is_once or self.keyed.is_once

    @property
    def resources(self) -> list[str]:
        # `slots` and `mode` describe the adopted lock, so a key of another kind cannot be listed.
        is_mutex = self.keyed.mode is None and not self.keyed.slots
        return self.adopted.resources + (self.keyed.resources if is_mutex else [])

    def is_held(self) -> bool:
        return self.adopted.is_held() and self.keyed.is_held()

    def remaining(self) -> float:
        return min(self.adopted.remaining(), self.keyed.remaining())

    def loss(self) -> str | None:
        return self.adopted.loss() or self.keyed.loss()

    def check(self) -> None:
        # A lost key is reported even after the adopted lock was abandoned.
        if self.keyed.loss() is None:
            self.adopted.check()
        self.keyed.check()

    def start_fence(
        self,
        dialect: str,
        done: str | None,
        unless_done: str | None,
        snapshot: str | None,
    ) -> NativeFence:
        self.check()
        fence = self.adopted.start_fence(dialect, done, unless_done, snapshot)
        # The tokens of readers have no order, so the database cannot check them.
        if self.keyed.mode in (None, "write"):
            fence.include(self.keyed.start_fence(dialect, None, None, snapshot))
        return fence

    def keep_finished_work(self) -> None:
        for native in self.parts:
            native.keep_finished_work()

    def ignore_interrupt(self) -> None:
        for native in self.parts:
            native.ignore_interrupt()

    def skip_final_renewal(self) -> None:
        for native in self.parts:
            native.skip_final_renewal()

    def begin_work(self) -> None:
        for native in self.parts:
            native.begin_work()

    def leave_to_expire(self) -> None:
        for native in self.parts:
            native.leave_to_expire()

    def reenter(self) -> _NativePair:
        self.check()
        return _NativePair(self.adopted.reenter(), self.keyed.reenter())

    def retain(self) -> _NativePair:
        # A lock that has passed its deadline has nothing left to keep.
        return _NativePair(self.adopted.retain() or self.adopted, self.keyed.retain() or self.keyed)

    def time_to_deadline(self) -> float:
        return max(self.adopted.time_to_deadline(), self.keyed.time_to_deadline())

    def watch(self, bridge: NativeBridge, client: NativeClient, key: int) -> None:
        for native in self.parts:
            native.watch(bridge, client, key)

    def wait_over(self, limit: float) -> bool:
        return self.keyed.wait_over(0.0) or self.adopted.wait_over(limit)

    def extend(self, ttl: Span | None) -> NativeCall:
        self.key_call = self.keyed.extend(ttl)
        return self.adopted.extend(ttl)

    def release(self) -> NativeCall:
        return self._end(self.adopted.release, self.keyed.release)

    def finish(self) -> NativeCall:
        # Like a single lock's `finish`, this records the job even after a loss.
        self.key_call = self.keyed.finish() if self.keyed.is_once else self.keyed.release()
        return self.adopted.finish()

    def complete(self) -> NativeCall:
        return self._end(self.adopted.complete, self.keyed.complete)

    def _end(self, adopted: Callable[[], NativeCall], keyed: Callable[[], NativeCall]) -> NativeCall:
        if self.keyed.loss() is not None:
            # Report the loss, and do not record the job as done.
            self.adopted.abandon()
            return keyed()
        self.key_call = keyed() if self.keyed.is_once else self.keyed.release()
        return adopted()

    def on_released(self) -> None:
        for native in self.parts:
            end_span(native)

    def abandon(self) -> NativeCall:
        self.key_call = self.keyed.abandon()
        return self.adopted.abandon()


def _take_key_call(guard: Holding) -> NativeCall | None:
    call: NativeCall | None = vars(guard._native).pop("key_call", None)
    return call


class _GuardPair(Guard):
    def _run(self, begin: Callable[..., NativeCall], *arguments: Any, **options: Any) -> Any:
        result = super()._run(begin, *arguments, **options)
        # Wait for the key too, because a worker process may exit right after the job.
        if (call := _take_key_call(self)) is not None:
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


class _AsyncGuardPair(AsyncGuard):
    async def extend(self, ttl: Span | None = None) -> None:
        await super().extend(ttl)
        with self._noting_loss():
            await self._wait_for_key()

    async def _end_by(self, call: NativeCall) -> Any:
        result = await super()._end_by(call)
        await self._wait_for_key()
        return result

    async def _wait_for_key(self) -> None:
        if (call := _take_key_call(self)) is not None:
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
