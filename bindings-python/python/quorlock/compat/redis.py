"""Drop-in replacements for the locks of redis-py. Waiters are served in order and woken on release.

Add `lock_class=Lock`, or `lock_class=AsyncLock` with `redis.asyncio`:

    from quorlock.compat.redis import Lock

    with redis.lock("invoice:42", timeout=10, blocking_timeout=5, lock_class=Lock):
        ...

This lock uses the same key on the same server as redis-py's lock, so each blocks the other. You can
therefore migrate one process at a time. `docs/guides/migrating-from-redis-py.md` lists the differences
and the supported settings.
"""

import importlib
from typing import Any

import redis.asyncio.lock
import redis.lock
from redis.exceptions import LockNotOwnedError

from quorlock._redis_py.settings import library_of
from quorlock.compat._locks import AsyncDropIn, BlockingDropIn, client_in

__all__ = ["AsyncLock", "Lock"]


class Lock(BlockingDropIn, redis.lock.Lock):
    """Replaces `redis.lock.Lock`. For a valkey-py client, returns a `quorlock.compat.valkey.Lock`.

    Examples:
        >>> import redis
        >>> from quorlock.compat.redis import Lock
        >>> def charge(r: redis.Redis, invoice: int) -> None:
        ...     with r.lock(f"invoice:{invoice}", timeout=10, lock_class=Lock) as lock:
        ...         lock.extend(10)
    """

    redis: Any

    _package = "redis"
    _not_owned = LockNotOwnedError

    def __new__(cls, *args: Any, **options: Any) -> Any:
        """Creates a lock that raises the exceptions of the client's library, redis-py or valkey-py."""
        return (cls is Lock and _valkey_lock("Lock", args, options)) or super().__new__(cls)


class AsyncLock(AsyncDropIn, redis.asyncio.lock.Lock):
    """Replaces `redis.asyncio.lock.Lock`. Also accepts a valkey-py client."""

    redis: Any

    _package = "redis.asyncio"
    _not_owned = LockNotOwnedError

    def __new__(cls, *args: Any, **options: Any) -> Any:
        """Creates a lock that raises the exceptions of the client's library, redis-py or valkey-py."""
        return (cls is AsyncLock and _valkey_lock("AsyncLock", args, options)) or super().__new__(cls)


def _valkey_lock(kind: str, args: tuple[Any, ...], options: dict[str, Any]) -> Any:
    """Returns a lock of `quorlock.compat.valkey` if the client is valkey-py's, or else `None`."""
    if not str(library_of(client_in(args, options))).startswith("valkey."):
        return None
    return getattr(importlib.import_module("quorlock.compat.valkey"), kind)(*args, **options)
