"""The methods of `Client` that inspect and repair locks and nodes."""

from collections.abc import Iterable

from quorlock._operations._breaking import report_break
from quorlock._runtime._blocking import _Blocking
from quorlock.options import Span
from quorlock.reports import BreakReport, Health, Inspection, Listing, Stats

__all__ = ["_Administration"]


class _Administration(_Blocking):
    """The base class of `Client` with the methods for operators."""

    def inspect(self, name: str) -> Inspection:
        """Returns the holders of a mutex or read/write lock on each node. Changes nothing.

        An unreachable node is reported in the result. For a semaphore, use `Semaphore.inspect`.

        Raises:
            InvalidArgumentError: The name is empty or too long.
            ClientClosedError: The client was closed.
        """
        return Inspection._from_native(self._run(self._native.inspect, name))

    def locks(self, prefix: str = "", *, held_over: Span | None = None) -> Listing:
        """Lists the locks of all clients, with their holders and waiters. Changes nothing.

        The locks with the most waiters come first. This method scans every key on every node, so use it
        for diagnosis and not for each request. It uses separate connections, and does not delay
        renewals. The Redis user needs the ACL permissions `+scan +getrange`.

        Args:
            prefix: Only list locks whose names start with this string. It is not a pattern, and does
                not include the client's `key_prefix`. Default: all locks.
            held_over: Only list locks that have been held for longer than this many seconds. Locks
                of older Quorlock versions have no known age, and are only counted in
                `omitted_without_age`.

        Returns:
            A report. Iterate over it to get each `ListedLock`.

        Raises:
            QuorumUnavailableError: Fewer than a majority of the nodes could be scanned.
            InvalidArgumentError: An argument is invalid. `field` names the argument.
            ClientClosedError: The client was closed.

        Examples:
            >>> from quorlock import Client
            >>> client = Client(["memory://locks-doc"])
            >>> with client.mutex("invoice:42"), client.mutex("report"):
            ...     [lock.resource for lock in client.locks("invoice:")]
            ['invoice:42']
        """
        return Listing._from_native(self._run(self._native.locks, prefix, held_over))

    def break_lock(
        self,
        name: str,
        *,
        reason: str,
        wait: Span | None = None,
        holder: str | None = None,
        slot: int | None = None,
        force: bool = False,
    ) -> BreakReport:
        """Takes a stuck lock away from its holders, without creating a second holder.

        Each holder loses the lock at its next renewal, with the loss reason `"broken"`. The lock is
        free when the holder releases its guard, or when its lease would have expired. A lock that waits
        in a job queue as a ticket is freed immediately. The holder's code is not interrupted, so use
        fencing tokens to reject its late writes.

        Args:
            name: The name of a mutex, read/write lock or semaphore.
            reason: Why you break the lock, in 1 to 200 bytes. The holder's `LeaseLostError` shows it.
            wait: The maximum time in seconds to wait until the lock is free. Default: 30.
            holder: Only break holders whose `owner` starts with these fields, such as `"web-3/4711"`
                for one process. Default: all holders.
            slot: Only break this slot of a semaphore.
            force: Whether to delete the lock's keys immediately. **The lock can then have two
                holders**, so this emits a `RuntimeWarning`.

        Returns:
            A report. Its `outcome` is `"freed"`, `"expiring"` if the lock is broken but not free yet,
            or `"not_held"` if no holder matched.

        Raises:
            InvalidArgumentError: An argument is invalid, a holder has more time left than `wait`, or
                the key belongs to another program. Nothing was changed.
            QuorumUnavailableError: Too few nodes responded.
            ClientClosedError: The client was closed.
        """
        native = self._run(self._native.break_lock, name, reason, wait, holder, slot, force)
        return report_break(native)

    def health(self) -> Health:
        """Checks whether the nodes are suitable for locking, and returns a report.

        Checks each node's reachability, role, version, persistence and eviction policy, and whether a
        server is listed twice. Problems are reported in the result and are not raised.

        Raises:
            ClientClosedError: The client was closed.
        """
        return Health._from_native(self._run(self._native.health))

    def stats(self) -> Stats:
        """Returns this client's counters and timings for the current process.

        Does no I/O, and also works after `close`.
        """
        return Stats._from_native(self._native.stats())

    def admit(self, node: str) -> None:
        """Lets a node that restarted without its data count towards a majority again immediately.

        Normally, such a node does not count until its lost locks have expired or were written back.
        This protection is called the restart guard. If you call this method while a lock that the node
        lost is still held, that lock can get a second holder.

        Args:
            node: One of this client's nodes, as `health` reports it.

        Raises:
            InvalidArgumentError: The node is not one of this client's, or `restart_guard` is off.
            QuorumUnavailableError: The node did not respond.
            ClientClosedError: The client was closed.
        """
        self._run(self._native.admit, node)

    def change_nodes(self, nodes: Iterable[str], *, wait: Span | None = None) -> None:
        """Adds or removes one node while locks are in use.

        Returns when a majority of the nodes in the new list has confirmed every lock that this client
        holds. **Wait until this call has returned in every process before you make the next change.**
        Otherwise a lock can have two holders.

        An added node may not count towards a majority until the longest lock TTL in use has passed.
        The client uses the old list until then. `docs/operations/changing-servers.md` describes the
        procedure for a fleet.

        Args:
            nodes: The complete new list of URLs, in any order. If it equals the current list, the call
                only waits until every lock is confirmed.
            wait: The maximum time to wait in seconds. Default: the client's `wait`.

        Raises:
            ConfigError: The list is invalid or differs by more than one node, or another change is in
                progress. Nothing was sent.
            QuorumUnavailableError: The new list had no quorum in time. The client keeps the old list.
            LockTimeoutError: The new list is in use, but has not confirmed all locks yet. Call this
                method again with the same list.
            ClientClosedError: The client was closed.

        Examples:
            >>> from quorlock import Client
            >>> client = Client(["memory://change-a", "memory://change-b"])
            >>> with client.mutex("invoice:42"):
            ...     client.change_nodes(["memory://change-b"])
        """
        self._run(self._native.change_nodes, nodes, wait)
