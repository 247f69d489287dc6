"""Dramatiq messages that come with their lock; see `quorlock.integrations`.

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
>>> sent = send_locked(client, "invoice:42", charge.message(42))  # None: it is scheduled already

The middleware serves all actors of the broker. ``unlocked="fail"`` says that this one needs its lock:
``charge.send(42)`` raises `NotLockedError`. Without it such a message runs, and without a lock.

An ordinary message, sent by ``send()``, takes a lock when it runs where its actor names one:

>>> @dramatiq.actor(lock_key="report:{day}", when_held="skip")
... def report(day: str) -> str:
...     return "written"
"""

# pyright: basic
# The queue's own types are incomplete.

from __future__ import annotations

import functools
import gc
import math
import time
from threading import get_ident
from typing import TYPE_CHECKING, Any
from weakref import WeakSet

import dramatiq
from dramatiq import GenericActor, Message
from dramatiq.common import dq_name
from dramatiq.middleware import (
    AgeLimit,
    Middleware,
    MiddlewareError,
    Retries,
    SkipMessage,
    TimeLimit,
)

from quorlock import _work
from quorlock._hearing import logger
from quorlock._quorlock import seconds_of
from quorlock.client import Client
from quorlock.errors import InvalidArgumentError, QuorlockError, invalid
from quorlock.guard import lost_in_block
from quorlock.integrations._calls import call_locked, covers
from quorlock.integrations._jobs import (
    FIELD,
    REQUEUES,
    TRIED,
    Delivery,
    Expired,
    Policy,
    Refused,
    WhenHeld,
    abandon,
    check_client,
    check_key,
    hand_on,
    inspect_returned,
    lock_now,
    lock_of,
    publish,
    take,
)
from quorlock.integrations._requeue import BACKOFF, check_delay, requeue_count, requeue_delay

if TYPE_CHECKING:
    from contextvars import Token

    from dramatiq import Actor, Broker
    from dramatiq.broker import MessageProxy

    from quorlock.guard import Guard
    from quorlock.options import Span

__all__ = ["NotLockedError", "QuorlockMiddleware", "flush_locked", "give_back", "send_locked"]

# A message does not say which broker its actor has.
_brokers: WeakSet[Broker] = WeakSet()

# Says that this middleware has skipped a message, and not another one.
_LEFT_OUT = f"{FIELD}_left_out"

# The attribute of an actor's wrapper that holds the original function.
_BODY = "quorlock_body"

# RabbitMQ waits for so long for a worker that is silent.
_SILENT_SECONDS = 1800.0
# With Redis each look for a message may find those of dead workers, at random; after so many times the
# average one of them has.
_LOOKS, _LOOKS_SCALE = 7, 1_000_000


def send_locked(
    client: Client,
    key: str,
    message: Message[Any],
    *,
    ticket_ttl: Span | None = None,
    delay: int | None = None,
    broker: Broker | None = None,
) -> Message[Any] | None:
    """Takes the lock of ``key`` and sends ``message`` with it; ``None`` where it is taken already.

    Args:
        client: Takes the lock.
        key: The resource to lock: where the actor has a ``lock_key``, what that makes of the arguments.
        message: As made by ``actor.message(…)``.
        ticket_ttl: How long it may wait in the queue, its delay not counted: the client's ttl by
            default, 24 h at most in all, and no longer than its ``max_age``. After it the lock is free,
            though it still waits.
        delay: Milliseconds before it may run, as for ``broker.enqueue``.
        broker: Where to: the actor's own broker by default, or else Dramatiq's default one.

    Raises:
        InvalidArgumentError: The broker has no `QuorlockMiddleware`: nobody would take over the lock.
            Or several brokers have an actor of this name. Or its ``lock_key`` makes another key.
    """
    to = broker or _broker_of(message)
    if not _has(to, QuorlockMiddleware):
        raise invalid("broker", "has no QuorlockMiddleware: nobody would take over the lock")
    actor = to.actors.get(message.actor_name)
    if actor is not None and actor.options.get("lock_key") is not None:
        own = lock_of(client, actor.options["lock_key"], _body(actor))
        check_key(key, own(message.args, message.kwargs))

    def send(ticket: str) -> Message[Any]:
        return to.enqueue(message.copy(options={FIELD: ticket}), delay=delay)

    return publish(client, key, ticket_ttl, send, (delay or 0) / 1000, _expires_after(to, message))


def give_back(client: Client, message: Message[Any] | MessageProxy | bytes) -> bool:
    """Gives back the lock of a message that will not run, as of one that was flushed; from any process.

    False where it does not have the lock any more: it is done, or its ticket has run out. While it runs
    it keeps its lock. Should it run after all, it takes the lock afresh.

    Args:
        client: One like that which took the lock.
        message: As `send_locked` returned it, or as its queue has it: ``message.encode()``.

    Raises:
        InvalidArgumentError: The message came without a lock.
        QuorumUnavailableError: Too few nodes answered.
    """
    known = Message.decode(message) if isinstance(message, bytes) else message
    ticket = known.options.get(FIELD)
    if ticket is None:
        raise invalid("message", "has no ticket: it was sent without a lock")
    return abandon(client, ticket)


def flush_locked(client: Client, broker: Broker, queue_name: str) -> int:
    """Empties a queue as ``broker.flush()`` does, and gives back the locks of its messages.

    Returns:
        How many messages there were.
    """
    count = 0
    for name in (queue_name, dq_name(queue_name)):
        consumer = broker.consume(name, timeout=100)
        try:
            while (message := next(consumer)) is not None:
                _leave_out(client, message)
                consumer.ack(message)
                count += 1
        finally:
            consumer.close()
    return count


class NotLockedError(MiddlewareError):
    """A message without its lock is not sent, or fails and is retried like any that fails."""


class _WrongOptionError(InvalidArgumentError, MiddlewareError):
    """An option of an actor is wrong. Dramatiq lets no other error of a middleware through."""


class QuorlockMiddleware(Middleware):
    """Adopts the lock of each message that comes with one.

    Add it after ``Retries``: ``broker.add_middleware(QuorlockMiddleware(client), after=Retries)``.
    """

    def __init__(
        self,
        client: Client,
        *,
        when_held: WhenHeld | None = None,
        busy: WhenHeld | None = None,
        expired: Expired = "relock",
        busy_delay: float = BACKOFF,
        retry_ttl: Span = 600.0,
        inspect_result: bool = True,
    ) -> None:
        """Locks are those of ``client``.

        Args:
            client: Adopts the locks.
            when_held: What a message does while others have its lock, or another delivery of it works:
                ``"retry"`` puts it back and looks again later, ``"skip"`` leaves it out, ``"wait"``
                waits in the worker for as long as the client's ``wait``, ``"fail"`` fails it.
                ``"retry"`` by default; an actor may say otherwise.
            busy: An older name of ``when_held``.
            expired: What a message does whose ticket has run out in the queue: ``"relock"`` takes the
                lock afresh, ``"fail"`` fails it, ``"skip"`` leaves it out.
            busy_delay: A fixed delay in seconds for requeued messages. By default, the delay has
                jitter and grows from 0.2 s to 5 s.
            retry_ttl: How long the lock of a message that failed is kept for its next try, 24 h at
                most. A later try takes it afresh.
            inspect_result: If true (default), unfinished work in an actor's result, such as a future,
                keeps the lock until it finishes. An actor can override this option.
        """
        check_client(client, Client)
        self._client = client
        self._policy = Policy.of(when_held, busy, expired, inspect_result=inspect_result)
        self._busy_delay = check_delay(busy_delay)
        self._retry_seconds = seconds_of("retry_ttl", retry_ttl)
        # By thread as well: a message may be delivered again while it works.
        self._running: dict[tuple[int, str], tuple[Guard, Token[Any]]] = {}

    @property
    def actor_options(self) -> set[str]:
        """What actors may say.

        ``lock_key``: what a message locks that was sent without a lock, a template over its arguments,
        a lock or a callable, as for `Client.locked`. ``when_held`` and ``inspect_result``: as for the
        middleware.
        ``unlocked``: what such a message does: ``"lock"`` takes the lock of ``lock_key``, ``"fail"`` is
        not sent, ``"run"`` runs unlocked. ``"lock"`` where there is a ``lock_key``, else ``"run"``.
        """
        return {"unlocked", "lock_key", "when_held", "inspect_result"}

    def before_declare_actor(self, broker: Broker, actor: Actor[..., Any]) -> None:
        """Checks the options of an actor."""
        try:
            self._policy_of(actor)
            if actor.options.get("lock_key") is not None:
                lock_of(self._client, actor.options["lock_key"], _body(actor))
        except InvalidArgumentError as error:
            field = "lock_key" if error.field == "key" else error.field
            text = f"{field}: {error.message}"
            raise _WrongOptionError(text, message=error.message, field=field) from None

    def after_declare_actor(self, broker: Broker, actor: Actor[..., Any]) -> None:
        """Remembers the actor's broker, and makes direct calls of the actor acquire its lock."""
        _brokers.add(broker)
        if actor.options.get("lock_key") is not None:
            self._lock_body(actor)

    def _lock_body(self, actor: Actor[..., Any]) -> None:
        """Wraps the actor's function, so that no call runs without the lock for its arguments."""
        body, policy = _body(actor), self._policy_of(actor)
        lock_for = lock_of(self._client, actor.options["lock_key"], body)

        @functools.wraps(body)
        def locked_body(*args: Any, **kwargs: Any) -> Any:
            lock, guard = lock_for(args, kwargs), _work.current()
            is_message = any(guard is running for running, _ in list(self._running.values()))
            if is_message and covers(guard, lock):
                return body(*args, **kwargs)
            return call_locked(lock, policy, functools.partial(body, *args, **kwargs))

        # For an async actor, `fn.__wrapped__` must remain the coroutine function.
        vars(locked_body).update(getattr(body, "__dict__", {}))
        setattr(locked_body, _BODY, body)
        if isinstance(actor.fn, GenericActor):
            vars(actor.fn)["perform"] = locked_body
        else:
            actor.fn = locked_body

    def before_enqueue(self, broker: Broker, message: Message[Any], delay: int | None) -> None:
        """Refuses a message without the lock that its actor needs."""
        if FIELD not in message.options:
            _check_unlocked(broker, message.actor_name)

    def before_process_message(self, broker: Broker, message: MessageProxy) -> None:
        """Takes the lock."""
        actor = broker.actors.get(message.actor_name)
        if FIELD not in message.options and (actor is None or actor.options.get("lock_key") is None):
            # Its publisher may have another broker, without this middleware.
            _check_unlocked(broker, message.actor_name)
            return
        while True:
            try:
                guard = self._take(broker, message, actor)
                break
            except Refused as refused:
                if refused.again:
                    requeues = requeue_count(message.options.get(REQUEUES))
                    message.options[REQUEUES] = requeues + 1
                    delay = requeue_delay(self._busy_delay, requeues)
                    if not self._requeue(broker, message, delay):
                        time.sleep(delay)
                        continue
                message.options[_LEFT_OUT] = True
                # Else `Results` would store `None`, also over the result of another delivery.
                message.options["store_results"] = False
                raise SkipMessage from None
            except Exception as error:
                # Dramatiq logs any other exception here and runs the message all the same.
                raise NotLockedError(str(error)) from error
        message.options.pop(REQUEUES, None)
        self._running[get_ident(), message.message_id] = (guard, _work.begin(guard))

    def _policy_of(self, actor: Actor[..., Any] | None) -> Policy:
        """What the actor says, and else the middleware."""
        if actor is None:
            return self._policy
        key, unlocked = actor.options.get("lock_key"), actor.options.get("unlocked")
        when_held = actor.options.get("when_held") or self._policy.when_held
        inspect_result = actor.options.get("inspect_result", self._policy.inspect_result)
        return Policy.of(when_held, None, self._policy.expired, unlocked, key, inspect_result)

    def _take(self, broker: Broker, message: MessageProxy, actor: Actor[..., Any] | None) -> Guard:
        # Only RabbitMQ flags a redelivery, and a requeue drops the flag. Redis redelivers after its
        # heartbeat timeout, when the dead worker's lease has normally expired.
        came_before = getattr(message, "redelivered", False) or REQUEUES in message.options
        policy = self._policy_of(actor).delivered(came_before)
        delivery = Delivery(_redelivery(broker), _limit_of(broker, message))
        if FIELD not in message.options and actor is not None:
            lock = lock_of(self._client, actor.options["lock_key"], _body(actor))
            return lock_now(lock(message.args, message.kwargs), policy, delivery)
        policy = policy.after(message.options.get(TRIED, 0))
        return take(self._client, message.options[FIELD], policy, delivery)

    def _requeue(self, broker: Broker, message: MessageProxy, delay: float) -> bool:
        """Resends the message after ``delay`` seconds. Returns False if the broker fails."""
        try:
            broker.enqueue(message.copy(), delay=int(delay * 1000))
        except Exception as error:
            text = "message %s could not be requeued and waits for its lock in the worker: %s"
            logger.warning(text, message.message_id, error)
            return False
        return True

    def after_process_message(
        self,
        broker: Broker,
        message: MessageProxy,
        *,
        result: Any = None,
        exception: BaseException | None = None,
    ) -> None:
        """Gives the lock back, or keeps it for the next try."""
        guard = self._ended(message)
        if guard is None:
            return
        if exception is None:
            self._complete(guard, broker.actors.get(message.actor_name), message, result)
            if guard.loss is not None:
                # The message ran and cannot fail any more; Dramatiq logs this as critical.
                raise lost_in_block(guard)
        elif FIELD in message.options and _has(broker, Retries):
            # Whether there is a next try is decided next, by Retries; `after_nack` hears if not.
            message.options[TRIED] = True
            ticket = hand_on(guard, self._retry_seconds)
            if ticket is not None:
                message.options[FIELD] = ticket
        else:
            guard.abandon()

    def _complete(
        self, guard: Guard, actor: Actor[..., Any] | None, message: MessageProxy, result: Any
    ) -> None:
        """Releases the lock after the actor has returned, or after its unfinished work."""
        if guard.loss is not None:
            guard.release()
            return
        with guard:
            try:
                inspect_returned(result, guard, self._policy_of(actor), actor and _body(actor))
            except InvalidArgumentError:
                # Dramatiq only logs an error from this hook, and would acknowledge the message.
                message.fail()
                raise

    def after_skip_message(self, broker: Broker, message: MessageProxy) -> None:
        """Gives back the lock of a message that another middleware has skipped."""
        guard = self._ended(message)
        if guard is not None:
            guard.abandon()
        elif _LEFT_OUT not in message.options:
            _leave_out(self._client, message)

    def _ended(self, message: MessageProxy) -> Guard | None:
        """The guard of a message that runs no more on this thread, if it had one."""
        guard, begun = self._running.pop((get_ident(), message.message_id), (None, None))
        if begun is not None:
            _work.end(begun)
        return guard

    def after_nack(self, broker: Broker, message: MessageProxy) -> None:
        """Gives back the lock of a message that failed for good."""
        _leave_out(self._client, message)


def _leave_out(client: Client, message: MessageProxy) -> None:
    """Gives back the lock of a message that does not run; where that fails, its ticket runs out."""
    ticket = message.options.get(FIELD)
    if ticket is not None:
        try:
            abandon(client, ticket)
        except QuorlockError:
            return


def _body(actor: Actor[..., Any]) -> Any:
    """Returns the user's function of an actor. For a class-based actor, this is ``perform``."""
    function = actor.fn.perform if isinstance(actor.fn, GenericActor) else actor.fn
    original = getattr(function, _BODY, None)
    # A decorator on top of the wrapper copies the attribute, and must not be skipped.
    return original if getattr(function, "__globals__", None) is globals() else function


def _check_unlocked(broker: Broker, name: str) -> None:
    actor = broker.actors.get(name)
    if actor is not None and actor.options.get("unlocked") == "fail":
        raise NotLockedError("this message has no lock: send it with send_locked(), not send()")


def _broker_of(message: Message[Any]) -> Broker:
    """The broker of the message's actor."""

    def known() -> list[Broker]:
        return [broker for broker in list(_brokers) if message.actor_name in broker.actors]

    found = known()
    if len(found) == 1:
        return found[0]
    default = dramatiq.get_broker()
    if not found or default in found:
        return default
    # Some may be left over, as of earlier tests.
    del found
    gc.collect()
    found = known()
    if len(found) > 1:
        raise invalid("broker", f"is needed: several brokers have an actor {message.actor_name!r}")
    return found[0]


def _expires_after(broker: Broker, message: Message[Any]) -> float | None:
    """Seconds after which `AgeLimit` drops the message."""
    return _seconds_of("max_age", AgeLimit, broker, message)


def _limit_of(broker: Broker, message: MessageProxy) -> float | None:
    """Seconds after which `TimeLimit` ends the actor."""
    return _seconds_of("time_limit", TimeLimit, broker, message)


def _seconds_of(option: str, kind: type[Middleware], broker: Broker, message: Any) -> float | None:
    """An option of a message, or else of its actor or a middleware, which is in milliseconds."""
    actor = broker.actors.get(message.actor_name)
    limits = [message.options.get(option), actor and actor.options.get(option)]
    limits += [getattr(one, option) for one in broker.middleware if isinstance(one, kind)]
    limit = next((limit for limit in limits if limit), math.inf)
    return None if limit == math.inf else limit / 1000


def _redelivery(broker: Any) -> float:
    """Seconds after which the broker has delivered a message again whose worker died."""
    chance = getattr(broker, "maintenance_chance", None)
    if not chance:
        return _SILENT_SECONDS
    # A worker looks into each of its queues once a second, or more often.
    return float(broker.heartbeat_timeout / 1000 + _LOOKS * _LOOKS_SCALE / chance)


def _has(broker: Broker, kind: type[Middleware]) -> bool:
    return any(isinstance(one, kind) for one in broker.middleware)
