"""Locks for Dramatiq actors. `quorlock.integrations` describes the behaviour that all queues share.

Examples:
    >>> import dramatiq
    >>> from dramatiq.brokers.stub import StubBroker
    >>> from quorlock import Client, Guard
    >>> from quorlock.integrations.dramatiq import QuorlockMiddleware, send_locked
    >>> client = Client(["memory://dramatiq-doc"])
    >>> broker = StubBroker()
    >>> broker.add_middleware(QuorlockMiddleware(client), after=dramatiq.middleware.Retries)
    >>> dramatiq.set_broker(broker)
    >>> @dramatiq.actor(unlocked="fail")
    ... def charge(invoice: int) -> None:
    ...     Guard.current().check()
    >>> payment = client.once("charge:42", retention=7 * 24 * 3600)
    >>> sent = send_locked(client, payment, charge.message(42))  # None if queued, running or done

    The middleware applies to all actors of the broker. `unlocked="fail"` makes this actor require a
    lock, so `charge.send(42)` raises `NotLockedError`. By default, that message would run unlocked.

    An actor with a `lock_key` acquires its lock when it runs, even if you send the message with a plain
        `send()`:

    >>> @dramatiq.actor(lock_key="report:{day}", when_held="skip")
    ... def report(day: str) -> str:
    ...     return "written"
"""

from quorlock._arguments._mistakes import warn_of_old_version
from quorlock.integrations.dramatiq._actors import NotLockedError
from quorlock.integrations.dramatiq._middleware import QuorlockMiddleware
from quorlock.integrations.dramatiq._publishing import (
    flush_locked,
    give_back,
    send_locked,
    send_locked_many,
)

__all__ = [
    "NotLockedError",
    "QuorlockMiddleware",
    "flush_locked",
    "give_back",
    "send_locked",
    "send_locked_many",
]

warn_of_old_version("dramatiq", "1.17")

# Stored errors contain the module of their class, and the recorded interface depends on it.
NotLockedError.__module__ = QuorlockMiddleware.__module__ = __name__
