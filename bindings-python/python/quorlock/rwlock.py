"""Read/write locks for the blocking client."""

from __future__ import annotations

from typing import TYPE_CHECKING

from quorlock._quorlock import NativeLock
from quorlock.lock import Lock
from quorlock.reports import Mode

if TYPE_CHECKING:
    from quorlock.client import Client

__all__ = ["ModeLock", "RwLock"]


class RwLock:
    """A lock for many readers or one writer, across all processes. Create it with `Client.rwlock`.

    Readers and writers take turns. While a writer waits, new readers wait too. After that writer
    releases the lock, the waiting readers go before the next writer. A read/write lock does not exclude
    a mutex of the same name.

    Examples:
        >>> from quorlock import Client
        >>> client = Client(["memory://rwlock-doc"])
        >>> page = client.rwlock("page:7")
        >>> with page.read(), page.read():
        ...     page.write().try_acquire() is None
        True
        >>> with page.upgradeable().using(wait=1) as guard:
        ...     guard.upgrade(wait=5)  # waits until the readers have left
        ...     guard.mode
        'write'
        >>> client.close()
        True
    """

    def __init__(self, client: Client, name: str) -> None:
        self._client = client
        self._name = name
        self._native = client._native.rwlock(name)

    @property
    def name(self) -> str:
        """The resource's name."""
        return self._name

    def read(self) -> ModeLock:
        """Returns the lock in read mode, which is shared with other readers. Does no I/O."""
        return ModeLock(self._client, self._native.read(), "read")

    def write(self) -> ModeLock:
        """Returns the lock in write mode, which is exclusive. Does no I/O."""
        return ModeLock(self._client, self._native.write(), "write")

    def upgradeable(self) -> ModeLock:
        """Returns the lock in a read mode that `Guard.upgrade` can upgrade. Does no I/O.

        There is only one upgradeable holder at a time. It shares the lock with ordinary readers.
        """
        return ModeLock(self._client, self._native.upgradeable(), "upgradeable")

    def __repr__(self) -> str:
        return f"<{type(self).__name__} {self._name!r}>"


class ModeLock(Lock):
    """One mode of a read/write lock. Get it from `RwLock`, and acquire it like any other lock."""

    def __init__(self, client: Client, native: NativeLock, mode: Mode) -> None:
        super().__init__(client, native)
        self._mode: Mode = mode

    @property
    def mode(self) -> Mode:
        """The mode in which this lock is acquired."""
        return self._mode

    def __repr__(self) -> str:
        return f"<{type(self).__name__} {self.name!r}, {self._mode}>"
