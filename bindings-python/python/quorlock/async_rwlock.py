"""Read/write locks for the asyncio client."""

from __future__ import annotations

from typing import TYPE_CHECKING

from quorlock._quorlock import NativeLock
from quorlock.async_lock import AsyncLock
from quorlock.reports import Mode

if TYPE_CHECKING:
    from quorlock.async_client import AsyncClient

__all__ = ["AsyncModeLock", "AsyncRwLock"]


class AsyncRwLock:
    """A lock for many readers or one writer, like `RwLock`. Create it with `AsyncClient.rwlock`."""

    def __init__(self, client: AsyncClient, name: str) -> None:
        self._client = client
        self._name = name
        self._native = client._native.rwlock(name)

    @property
    def name(self) -> str:
        """The resource's name."""
        return self._name

    def read(self) -> AsyncModeLock:
        """Returns the lock in read mode, which is shared with other readers. Does no I/O."""
        return AsyncModeLock(self._client, self._native.read(), "read")

    def write(self) -> AsyncModeLock:
        """Returns the lock in write mode, which is exclusive. Does no I/O."""
        return AsyncModeLock(self._client, self._native.write(), "write")

    def upgradeable(self) -> AsyncModeLock:
        """Returns the lock in a read mode that `AsyncGuard.upgrade` can upgrade. Does no I/O.

        There is only one upgradeable holder at a time. It shares the lock with ordinary readers.
        """
        return AsyncModeLock(self._client, self._native.upgradeable(), "upgradeable")

    def __repr__(self) -> str:
        return f"<{type(self).__name__} {self._name!r}>"


class AsyncModeLock(AsyncLock):
    """One mode of a read/write lock. Get it from `AsyncRwLock`, and acquire it like any other lock."""

    def __init__(self, client: AsyncClient, native: NativeLock, mode: Mode) -> None:
        super().__init__(client, native)
        self._mode: Mode = mode

    @property
    def mode(self) -> Mode:
        """The mode in which this lock is acquired."""
        return self._mode

    def __repr__(self) -> str:
        return f"<{type(self).__name__} {self.name!r}, {self._mode}>"
