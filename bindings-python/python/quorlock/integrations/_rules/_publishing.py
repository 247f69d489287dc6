"""Sends a new job with its lock.

The broker gets the job first, and the lock counts as queued only afterwards. A process that dies in
between therefore never leaves a lock that claims a job which does not exist.
"""

from collections.abc import Awaitable, Callable
from typing import TypeAlias, TypeVar, cast

from quorlock._bulk._rows import NotSent
from quorlock._operations._sending import naming, naming_ticket_ttl
from quorlock._option_types import TTL_MAX_SECONDS
from quorlock._quorlock import NativeLock, NativeOnce, seconds_of
from quorlock.async_client import AsyncClient
from quorlock.async_guard import AsyncGuard
from quorlock.async_lock import AsyncMutex
from quorlock.async_once import AsyncOnce
from quorlock.client import Client
from quorlock.errors import InvalidArgumentError, invalid
from quorlock.guard import Guard
from quorlock.integrations._rules._acquiring import record_given_back, run_blocking
from quorlock.integrations._rules._jobs import FIRST_TTL
from quorlock.lock import Mutex
from quorlock.once import Once
from quorlock.options import Span
from quorlock.ticket import Ticket

T = TypeVar("T")

Outgoing: TypeAlias = tuple[Callable[[str], T], float, float | None]
"""A job that is about to be sent, as the arguments `send`, `delay` and `expires` of `publish`."""


def publish(
    client: Client,
    key: str | Once,
    ttl: Span | None,
    send: Callable[[str], T],
    delay: float = 0.0,
    expires: float | None = None,
) -> T | None:
    """Locks `key` and passes the encoded ticket to `send`. Returns `None` for a duplicate.

    Unlike in `Lock.publish`, `delay` and `expires` can be negative.
    """
    # `send` can run the job, whose errors must keep their argument names.
    with naming("name", "key"), naming_ticket_ttl():
        lock = key if isinstance(key, Once) else client.mutex(mutex_name(key))
        if _is_mock(lock):
            guard = cast("Mutex", lock).try_acquire()
            return None if guard is None else send(guard.detach(ttl).encode())
        native = lock._client._run(lock._native.publish, ttl, *clamped(delay, expires), subject=lock)
    if native is None:
        return None
    return Guard(lock._client, native)._send(lambda ticket: send_blocking(lock._client, ticket, send))


async def publish_async(
    client: AsyncClient,
    key: str | AsyncOnce,
    ttl: Span | None,
    send: Callable[[str], Awaitable[T]],
    delay: float = 0.0,
    expires: float | None = None,
) -> T | None:
    """The asyncio version of `publish`."""
    with naming("name", "key"), naming_ticket_ttl():
        lock = key if isinstance(key, AsyncOnce) else client.mutex(mutex_name(key))
        if _is_mock(lock):
            guard = await cast("AsyncMutex", lock).try_acquire()
            return None if guard is None else await send((await guard.detach(ttl)).encode())
        bridge = lock._client._ready()
        call = lock._native.publish(ttl, *clamped(delay, expires))
        native = await bridge.run(call, lock._client._tracer, lock)
    if native is None:
        return None
    return await AsyncGuard(lock._client, native)._send(
        lambda ticket: send_async(lock._client, ticket, send)
    )


def send_blocking(client: Client, ticket: Ticket, send: Callable[[str], T]) -> T:
    """Calls `send` with the encoded ticket."""
    try:
        return send(ticket.encode())
    except BaseException:
        # The broker may have the job anyway. The caller will publish it again, and `expired="skip"`
        # must then drop this copy.
        run_blocking(record_given_back(client, ticket))
        raise


async def send_async(client: AsyncClient, ticket: Ticket, send: Callable[[str], Awaitable[T]]) -> T:
    """The asyncio version of `send_blocking`."""
    try:
        return await send(ticket.encode())
    except NotSent:
        raise
    except BaseException:
        await record_given_back(client, ticket)
        raise


def mutex_name(key: str) -> str:
    """Returns `key`. Rejects a lock object with advice, because a name alone does not stop a repeat."""
    if hasattr(key, "publish"):
        raise invalid(
            "name",
            f"must be a str or a run-once lock of this client, not {type(key).__name__}. Pass "
            "client.once(name, retention) to run the job once, or a name to only prevent overlaps",
        )
    return key


def _is_mock(lock: object) -> bool:
    """Returns `True` for the lock of a test's mock client, which stubs `try_acquire` and `detach`."""
    return not isinstance(getattr(lock, "_native", None), (NativeLock, NativeOnce))


def clamped(delay: float, expires: float | None) -> tuple[float, float | None]:
    """Returns a job's delay and expiry in the range that the engine accepts."""

    def clamp(seconds: float) -> float:
        return min(max(seconds, 0.0), TTL_MAX_SECONDS)

    return clamp(delay), None if expires is None else clamp(expires)


def delayed_job_fields(ticket: str, ttl: Span | None, delay: float) -> dict[str, float]:
    """Returns the `FIRST_TTL` field for a delayed job, whose retries must not inherit its delay."""
    if delay <= 0:
        return {}
    if ttl is not None:
        return {FIRST_TTL: seconds_of("ticket_ttl", ttl)}
    try:
        return {FIRST_TTL: max(Ticket.decode(ticket).ttl - delay, 0.0)}
    except InvalidArgumentError:
        # The ticket comes from a mock client.
        return {}
