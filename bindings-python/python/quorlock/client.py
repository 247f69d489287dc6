"""The client for threads: every call blocks the calling thread, and lets others run."""

from __future__ import annotations

import asyncio
import sys
from typing import TYPE_CHECKING, Any, Literal, ParamSpec, TypeVar, overload

from quorlock._greenlets import ended, until_readable
from quorlock._hearing import Reporter
from quorlock._names import warn_of_none
from quorlock._process import _Closable, inbox
from quorlock.credentials import provider_of
from quorlock.election import Election
from quorlock.errors import InvalidArgumentError
from quorlock.guard import Guard
from quorlock.lock import Lock, Multi, Mutex
from quorlock.locked import Locking
from quorlock.once import Once
from quorlock.options import callback_of, limit_of, ticket_of
from quorlock.reports import Health, Inspection, Stats
from quorlock.rwlock import RwLock
from quorlock.semaphore import Semaphore

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable
    from types import TracebackType

    from typing_extensions import Self, Unpack

    from quorlock._quorlock import NativeBridge, NativeCall
    from quorlock.credentials import CredentialsProvider
    from quorlock.options import ClientOptions, Span, WhenHeld
    from quorlock.reports import Event
    from quorlock.ticket import Ticket


__all__ = ["Client"]

P = ParamSpec("P")
R = TypeVar("R")


class Client(_Closable):
    """A client of N independent servers, for threads.

    >>> from quorlock import Client
    >>> client = Client(["memory://client-doc"])  # five redis:// URLs in production
    >>> with client.mutex("invoice:42").using(ttl=5, wait=1) as guard:
    ...     guard.is_held
    True
    >>> client.close()
    True

    *Threads*: share one client. *Fork*: a client made before ``fork`` works in the child, with an
    engine and connections of its own. *Signals*: a call that waits looks every 50 ms for signals and
    for exceptions raised in its thread; ``KeyboardInterrupt`` or a time limit cancels the call.
    """

    def __init__(
        self,
        nodes: Iterable[str],
        *,
        on_event: Callable[[Event], object] | None = None,
        credentials: CredentialsProvider | None = None,
        allow_on_loop: bool = False,
        **options: Unpack[ClientOptions],
    ) -> None:
        """Checks the options and begins to connect in the background; nothing here waits.

        Args:
            nodes: URLs: ``redis://``, ``rediss://``, ``unix://`` or ``memory://name``.
            on_event: Called with every `Event`, on the callback thread.
            credentials: Asked for `Credentials` with a `CredentialsRequest`, on a thread of its own:
                for each connection, in time before they run out, and where a server refused the last.
            allow_on_loop: True lets calls block a running asyncio loop; else they are refused.
            **options: See `ClientOptions`.

        Raises:
            InvalidArgumentError: An option is wrong; ``field`` names it.
            ConfigError: A node is wrong; ``field`` names it as ``nodes[i]``.
        """
        self._reporter = Reporter(
            callback_of("on_event", on_event), provider_of(credentials, awaits=False)
        )
        self._native = self._reporter.client(nodes, options, None)
        self._allow_on_loop = allow_on_loop
        self._inbox = inbox()
        self._native.attach(self._inbox.bridge)
        if credentials is not None:
            self._inbox.start()
        super().__init__()

    def mutex(self, name: str) -> Mutex:
        """The mutex of this name. No I/O.

        Raises:
            InvalidArgumentError: The name is no text; its bounds are checked by the first call.
        """
        warn_of_none(name)
        return Mutex(self, self._native.mutex(name))

    def multi(self, names: Iterable[str]) -> Multi:
        """The lock of several resources at once: all of them or none. No I/O.

        Raises:
            InvalidArgumentError: ``names`` are no names; their number is checked by the first call.
        """
        lock = Multi(self, self._native.multi(names))
        warn_of_none(*lock.names)
        return lock

    def semaphore(
        self, name: str, permits: int | None = None, *, limit: int | None = None
    ) -> Semaphore:
        """The semaphore of this name, of which ``limit`` permits may be taken at a time. No I/O.

        The limit may come second without its name. ``permits`` is its older name.

        Raises:
            InvalidArgumentError: An argument has the wrong type; bounds are checked by the first call.
        """
        warn_of_none(name)
        return Semaphore(self, name, limit_of(permits, limit))

    def rwlock(self, name: str) -> RwLock:
        """The read/write lock of this name: many readers or one writer at a time. No I/O.

        Raises:
            InvalidArgumentError: The name is no text; its bounds are checked by the first call.
        """
        warn_of_none(name)
        return RwLock(self, name)

    def once(self, name: str, retention: Span) -> Once:
        """A job of this name that is to be done once within ``retention``, 1 s to 366 days. No I/O.

        Servers that keep nothing on disk forget what was done when they restart: with those, let the
        retention pass between two restarts.

        Raises:
            InvalidArgumentError: An argument has the wrong type; bounds are checked by the first call.
        """
        warn_of_none(name)
        return Once(self, name, retention)

    def elect(self, name: str, *, ttl: Span | None = None, hold_max: Span | None = None) -> Election:
        """Campaigns for the leadership of ``name`` from now on, in the background.

        Args:
            name: What is led.
            ttl: How long a leader's lease lives without renewal, which is always done.
            hold_max: How long a tenure may last, where leaders are to take turns.

        Raises:
            InvalidArgumentError: An argument is wrong; ``field`` names it.
            ClientClosedError: The client was closed.
        """
        warn_of_none(name)
        self._ready()
        return Election(self, self._native.elect(name, ttl=ttl, hold_max=hold_max))

    def adopt(
        self,
        ticket: Ticket,
        *,
        wait: Span | None = None,
        timeout: Span | None = None,
        ttl: Span | None = None,
        renew: bool | None = None,
        hold_max: Span | None = None,
        relock: bool = False,
        redelivery: Span | None = None,
        on_lost: Callable[[Guard], object] | None = None,
    ) -> Guard:
        """Takes over the lock that ``ticket`` stands for.

        Exactly one of all who try wins; renewal and a new, larger fencing token begin with it.

        Args:
            ticket: As it came with the job.
            wait: How long to wait at most, where several adopt it at once or it is locked afresh.
            timeout: The older name of ``wait``.
            ttl: How long the lease lives without renewal, from now on. The ticket's own was how long
                the lock may wait for this call.
            renew: Whether it is renewed in the background.
            hold_max: How long it may be held in all.
            relock: Where the ticket has run out, takes its lock afresh, waiting for it as ``acquire``
                does. The ticket is used up with that work all the same, so that a job that is
                delivered once more is not done twice.
            redelivery: How long the job's queue may take to deliver it again, as after SQS's visibility
                timeout: the nodes remember for so much longer than the client's ``ticket_retention``
                that its work is done. At most 366 days.
            on_lost: Called with the guard if the lease is lost.

        Raises:
            NotHeldError: The ticket is used up, in use, or has run out; the message tells which.
            QuorumUnavailableError: Too few nodes answered.
            LockContendedError: Several adopt it at once, and none won in time.
            InvalidArgumentError: An argument is wrong; ``field`` names it.
            ClientClosedError: The client was closed.
        """
        right = ticket_of(ticket)
        callback_of("on_lost", on_lost)
        native = self._run(
            self._native.adopt,
            right,
            wait=wait,
            timeout=timeout,
            ttl=ttl,
            renew=renew,
            hold_max=hold_max,
            relock=relock,
            redelivery=redelivery,
        )
        return Guard(self, native, on_lost)

    def inspect(self, name: str) -> Inspection:
        """Shows, node by node, who holds ``name``, as a mutex or as a read/write lock: read-only.

        A node that does not answer is part of the result. Of a semaphore, `Semaphore.inspect` shows it.

        Raises:
            InvalidArgumentError: The name is out of bounds.
            ClientClosedError: The client was closed.
        """
        return Inspection._from_native(self._run(self._native.inspect, name))

    def health(self) -> Health:
        """Checks the nodes before they are relied on.

        Looks at reach, role, version, persistence, eviction, and for one server listed twice.
        Whatever is wrong with the nodes is part of the report.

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
        """Lets a node vote that is kept from voting because it came back without its data.

        The operator's override of the restart guard. Only where no lease from before the restart can
        be valid any more, or none matters: a lease that the node forgot may get a second holder.

        Args:
            node: One of this client's nodes, as `health` names them.

        Raises:
            InvalidArgumentError: It is none of them, or none is kept from voting (``restart_guard``).
            QuorumUnavailableError: It does not answer.
            ClientClosedError: The client was closed.
        """
        self._run(self._native.admit, node)

    def change_nodes(self, nodes: Iterable[str], *, wait: Span | None = None) -> None:
        """Goes on to another list of nodes, while locks are held and waited for.

        The new list has one node more or one less than before, in any order. This returns once every
        lock of this client stands on it. **Only when it has returned in every process may any of them
        take the next step**: a lock could have two holders otherwise.

        A node that is added has no vote for the longest ttl in use, as after a restart. The client
        goes on with its old list until then. ``docs/operations.md`` shows the steps for a fleet.

        >>> client = Client(["memory://change-a", "memory://change-b"])
        >>> with client.mutex("invoice:42"):
        ...     client.change_nodes(["memory://change-b"])

        Args:
            nodes: The whole new list, as the constructor takes it. The list that the client has
                already is no error: this returns once every lock stands on it.
            wait: How long to wait at most; the client's own ``wait`` by default.

        Raises:
            ConfigError: The list is wrong, or differs by more than one node, or another change is under
                way. Nothing was sent.
            QuorumUnavailableError: The new list cannot serve in time. The client keeps the old one.
            LockTimeoutError: The new list is in use, and some locks do not stand on it yet: call this
                again with the same list.
            ClientClosedError: The client was closed.
        """
        self._run(self._native.change_nodes, nodes, wait)

    def close(self, timeout: Span = 5.0) -> bool:
        """Closes: later calls fail, and every lock of this client is released.

        What is under way may finish within ``timeout``; true where all of it did.
        """
        drained: bool = self._run(self._native.close, timeout)
        return drained

    @overload
    def locked(
        self,
        key: str | Lock | Callable[..., str | Lock],
        *,
        when_held: Literal["skip"],
        wait: Span | None = None,
        timeout: Span | None = None,
        ttl: Span | None = None,
        renew: bool | None = None,
        hold_max: Span | None = None,
        on_lost: Callable[[Guard], object] | None = None,
        inspect_result: bool = True,
    ) -> Callable[[Callable[P, R]], Callable[P, R | None]]: ...

    @overload
    def locked(
        self,
        key: str | Lock | Callable[..., str | Lock],
        *,
        when_held: Literal["wait", "fail"] = "wait",
        wait: Span | None = None,
        timeout: Span | None = None,
        ttl: Span | None = None,
        renew: bool | None = None,
        hold_max: Span | None = None,
        on_lost: Callable[[Guard], object] | None = None,
        inspect_result: bool = True,
    ) -> Callable[[Callable[P, R]], Callable[P, R]]: ...

    def locked(
        self,
        key: str | Lock | Callable[..., str | Lock],
        *,
        when_held: WhenHeld = "wait",
        wait: Span | None = None,
        timeout: Span | None = None,
        ttl: Span | None = None,
        renew: bool | None = None,
        hold_max: Span | None = None,
        on_lost: Callable[[Guard], object] | None = None,
        inspect_result: bool = True,
    ) -> Callable[[Callable[P, R]], Callable[P, R | None]]:
        """Decorates a function or method so that it runs under a lock.

        >>> client = Client(["memory://locked-doc"])
        >>> @client.locked("invoice:{invoice_id}", wait=5)
        ... def charge(invoice_id: int, amount: float = 1.0) -> bool:
        ...     return Guard.current().is_held
        >>> charge(42)
        True
        >>> @client.locked(client.rwlock("catalogue").read())
        ... def show() -> str | None:
        ...     return Guard.current().mode
        >>> show()
        'read'
        >>> @client.locked("nightly", when_held="skip")
        ... def nightly() -> str:
        ...     return "done here"
        >>> with client.mutex("nightly"):
        ...     print(nightly())
        None

        Put it right above the function, below every decorator that registers it (a task, a route, a
        scheduler's job): what is registered is what runs. Inside, `Guard.current` gives the guard.
        Where the lock was lost while the function ran, the call raises `LeaseLostError` instead of
        returning. A future that it returns keeps the lock until it is done.

        Args:
            key: What to lock: the mutex of a name, which is a ``str.format`` template over the
                function's arguments, defaults and ``self`` included; or any lock of this client; or a
                callable that is given the same arguments and returns a name or a lock.
            when_held: What to do where somebody else has the lock: ``"wait"`` for it, ``"fail"`` at
                once with `LockContendedError`, or ``"skip"`` the call, which returns ``None``. To skip
                keeps runs apart and does not make them one: what is to be done once is for `once`.
            wait: How long to wait, as for `Lock.acquire`; also before the call fails or is skipped.
            timeout: The older name of ``wait``.
            ttl: How long the lease lives without renewal.
            renew: Whether it is renewed.
            hold_max: How long it may be held in all.
            on_lost: Called with the guard if the lock is lost.
            inspect_result: Whether unfinished work in the result, such as a future or a generator,
                keeps the lock. See docs/return-values.md.

        Raises:
            InvalidArgumentError: The key names no argument, or what is decorated would run without the
                lock: a coroutine function (use `AsyncClient`), a generator, whose body runs after the
                call, or a task that workers call without it. From a call: what the key names is missing
                or has no text that is the same in each process, or an enclosing call already holds
                the lock.
        """
        options = {
            "wait": wait,
            "timeout": timeout,
            "ttl": ttl,
            "renew": renew,
            "hold_max": hold_max,
            "on_lost": on_lost,
        }
        locking = Locking(self, Lock, key, when_held, options, inspect_result)
        return locking.checked(sys._getframe(1)).function

    def _ready(self) -> None:
        """What every call that waits does first."""
        if not self._allow_on_loop and asyncio._get_running_loop() is not None:
            raise InvalidArgumentError(
                "a blocking call would stop the asyncio loop that runs on this thread; "
                "use AsyncClient there, or run the call in a thread; "
                "where it may stop, as in a notebook, make the client with allow_on_loop=True"
            )
        ours = inbox()
        if self._inbox is not ours:
            self._inbox = ours
            self._native.attach(ours.bridge)
        if self._reporter.on_event is not None or self._reporter.asks:
            self._inbox.start()
        self._reporter.follow(self._native)

    def _run(self, begin: Callable[..., NativeCall], *arguments: Any, **options: Any) -> Any:
        """What the call that ``begin`` begins ends with."""
        self._ready()
        call = begin(*arguments, **options)
        until = until_readable()
        try:
            if until is not None:
                return ended(call, until)
            while (value := call.wait()) is ...:
                pass
        except BaseException:
            call.cancel()
            raise
        finally:
            if not self._inbox.bridge.is_empty():
                self._inbox.tell()
        return value

    def _hearing(self) -> NativeBridge:
        """Where losses are told at once: callbacks wait for nobody's call."""
        self._inbox.start()
        return self._inbox.bridge

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        self.close()

    def __repr__(self) -> str:
        return f"<{type(self).__name__}>"
