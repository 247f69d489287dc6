"""Drop-in replacements for the locks of valkey-py. See `quorlock.compat.redis` for an example.

Add `lock_class=Lock`, or `lock_class=AsyncLock` with `valkey.asyncio`. redis-py is not needed.
"""

import valkey.asyncio.lock
import valkey.lock
from valkey.exceptions import LockNotOwnedError

from quorlock.compat._locks import AsyncDropIn, BlockingDropIn

__all__ = ["AsyncLock", "Lock"]


class Lock(BlockingDropIn, valkey.lock.Lock):
    """Replaces `valkey.lock.Lock`."""

    _package = "valkey"
    _not_owned = LockNotOwnedError


class AsyncLock(AsyncDropIn, valkey.asyncio.lock.Lock):
    """Replaces `valkey.asyncio.lock.Lock`."""

    _package = "valkey.asyncio"
    _not_owned = LockNotOwnedError
