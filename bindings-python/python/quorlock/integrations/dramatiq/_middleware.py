"""The middleware that runs each Dramatiq message under its lock."""

# pyright: basic
# Dramatiq's type information is incomplete.

import functools
import inspect
import time
from dataclasses import replace
from threading import get_ident
from typing import Any
from weakref import WeakSet

from dramatiq import Actor, Broker, Message
from dramatiq.broker import MessageProxy
from dramatiq.middleware import Middleware, MiddlewareError, SkipMessage

from quorlock._holding import _scopes
from quorlock._runtime._events import logger
from quorlock.async_rate import AsyncRate
from quorlock.client import Client
from quorlock.errors import InvalidArgumentError
from quorlock.integrations._rules._acquiring import release_discarded, run_blocking
from quorlock.integrations._rules._confirms import confirm_pika_channel
from quorlock.integrations._rules._jobs import (
    FIELD,
    POSTPONED,
    REQUEUES,
    TRIED,
    TURN,
    Expired,
    JobRejected,
    Policy,
    WhenHeld,
    check_client,
)
from quorlock.integrations._rules._keys import key_of
from quorlock.integrations._rules._merging import with_merging
from quorlock.integrations._rules._misplaced import warn_of_misplaced_ticket
from quorlock.integrations._rules._pairs import abandon_key
from quorlock.integrations._rules._rates import RateOfCall, rate_of
from quorlock.integrations._rules._requeue import BACKOFF, RETRY_TTL
from quorlock.integrations.dramatiq import _delayed
from quorlock.integrations.dramatiq._actors import (
    NotLockedError,
    actor_key,
    body_of,
    check_merging,
    check_unlocked,
    function_of,
    needs_ticket,
    wrap_body,
)
from quorlock.integrations.dramatiq._merging import Stamping
from quorlock.integrations.dramatiq._messages import (
    READY_AT,
    SKIPPED,
    MessageAttempt,
    skip,
)
from quorlock.options import Span
from quorlock.rate import Rate

# The brokers that have this middleware. A message does not refer to its actor's broker.
brokers: WeakSet[Broker] = WeakSet()


class _WrongOptionError(InvalidArgumentError, MiddlewareError):
    """An actor option is invalid. Dramatiq only propagates a `MiddlewareError` from middleware."""


class QuorlockMiddleware(Middleware):
    """Runs each message under its lock, if it has a ticket or its actor has a `lock_key`.

    Add it after `Retries`: `broker.add_middleware(QuorlockMiddleware(client), after=Retries)`.
    """

    def __init__(
        self,
        client: Client,
        *,
        when_held: WhenHeld | None = None,
        expired: Expired = "relock",
        busy_delay: float = BACKOFF,
        retry_ttl: Span = RETRY_TTL,
        inspect_result: bool = True,
        lock_direct_calls: bool = True,
    ) -> None:
        """Creates the middleware.

        Args:
            client: Acquires and adopts the locks.
            when_held: What a message does if its lock is held. `"retry"` (default) requeues the
                message, `"skip"` drops it, `"wait"` waits in the worker for up to the client's
                `wait`, and `"fail"` fails it. An actor can override this option.
            expired: What a message does if its ticket expired in the queue. `"relock"` acquires the
                lock again, `"fail"` fails the message, and `"skip"` drops it.
            busy_delay: A fixed delay in seconds for requeued messages. By default, a message whose key
                is held returns at about the time when the key will be free for it.
            retry_ttl: How long a failed message keeps its lock for the next attempt, in seconds, up to
                24 h. By default, it keeps the lock for the publisher's `ticket_ttl` plus the retry's
                delay, and for at least 600 s. If the retry starts later, it acquires the lock again.
            inspect_result: If true (default), unfinished work in an actor's result, such as a future,
                keeps the lock until it finishes. An actor can override this option.
            lock_direct_calls: If true (default), a direct call of an actor acquires its `lock_key`, or
                shares its caller's lock. If false, a direct call runs without a lock or rate. An actor
                can override this option.
        """
        check_client(client, Client)
        self._client = client
        self._policy = Policy.of(
            when_held, expired, None, None, inspect_result, None, busy_delay, lock_direct_calls
        ).with_retry_ttl(retry_ttl, is_minimum=True)
        # The keys include the thread, because a message can be redelivered while it is running.
        self._running: dict[tuple[int, str], MessageAttempt] = {}
        # Failed messages, until `Retries` has sent their retry or has decided against it.
        self._failed: dict[tuple[int, str], MessageAttempt] = {}
        # Messages with a follow-up, until the other middleware has had its turn to send it.
        self._followed: dict[tuple[int, str], MessageAttempt] = {}
        # The message with only a rate that each thread is processing.
        self._unlocked: dict[int, MessageAttempt] = {}

    @property
    def actor_options(self) -> set[str]:
        """The options that this middleware adds to `@dramatiq.actor`.

        * `lock_key`: the lock that the actor holds whenever it runs. It is a format string such as
          `"invoice:{invoice}"`, a lock or a callable, as for `Client.locked`. With a run-once lock from
          `Client.once`, the actor is skipped once it has succeeded.
        * `limit`: the maximum number of messages that run concurrently for each `lock_key`, from 1 to
          1,000. The key then names a semaphore instead of a mutex.
          See `docs/tasks/limit-per-customer.md`.
        * `rate`: limits how many messages start in a period, across all workers. It is a rate such as
          `client.rate("api:{tenant}", 5, per=1)`, whose name is a template like `lock_key`, or a
          callable that returns a rate. Each attempt counts one start. A message that is over its rate
          is always requeued, and keeps its ticket and its retries. A direct call waits for up to the
          client's `wait`. If another middleware also has a `rate` option, a callable belongs to it.
        * `coalesce`: runs the actor again after every change, but lets equal messages share a run. A
          message is skipped only after a later run has succeeded. It needs a `lock_key`. See
          `docs/tasks/run-after-every-change.md`.
        * `debounce`: works like `coalesce`, and delays each `send()` by this many seconds, up to 900.
        * `unlocked`: what happens to a message without a ticket. `"lock"` acquires `lock_key`,
          `"fail"` raises `NotLockedError` even with a `lock_key`, and `"run"` runs it without a lock.
          Default: `"lock"` with a `lock_key`, otherwise `"run"`.
        * `when_held`, `inspect_result` and `lock_direct_calls`: override the middleware's options.
        """
        return {
            "unlocked",
            "lock_key",
            "limit",
            "rate",
            "coalesce",
            "debounce",
            "when_held",
            "inspect_result",
            "lock_direct_calls",
        }

    def before_declare_actor(self, broker: Broker, actor: Actor[..., Any]) -> None:
        """Checks the options of an actor."""
        try:
            check_merging(broker, actor, self._policy_of(actor))
            actor_key(self._client, actor)
            actor_rate(self._client, actor)
        except InvalidArgumentError as error:
            field = "lock_key" if error.field == "key" else error.field
            text = f"{field}: {error.message}"
            raise _WrongOptionError(text, message=error.message, field=field) from None

    def after_declare_actor(self, broker: Broker, actor: Actor[..., Any]) -> None:
        """Remembers the actor's broker, and makes direct calls of the actor acquire its lock."""
        brokers.add(broker)
        has_key, has_rate = actor.options.get("lock_key") is not None, _own_rate(actor) is not None
        if has_key or has_rate:
            self._wrap_body(actor)
        if has_key and actor.options.get("limit") != _own_option(actor, "limit"):
            text = "actor %s runs one message at a time for each lock_key, because its limit "
            logger.warning(text + "option belongs to another middleware", actor.actor_name)
        if (policy := self._policy_of(actor)).debounce is not None:
            Stamping.add(
                broker, actor, key_of(self._client, actor.options["lock_key"], body_of(actor)), policy
            )
        elif has_key and (actor.options.get("coalesce") or actor.options.get("debounce")):
            text = "actor %s does not merge messages, because that option belongs to another middleware"
            logger.warning(text, actor.actor_name)
        if not has_rate and callable(actor.options.get("rate")):
            text = (
                "actor %s has no Quorlock rate, because its rate option belongs to another middleware"
            )
            logger.warning(text, actor.actor_name)

    def _wrap_body(self, actor: Actor[..., Any]) -> None:
        policy = self._policy_of(actor)
        lock_for = actor_key(self._client, actor, policy.limit)
        rate_for = actor_rate(self._client, actor)

        wrap_body(actor, policy, lock_for, rate_for, self._running, self._unlocked)

    def before_worker_boot(self, broker: Broker, worker: Any) -> None:
        """Lets the worker read a rate's backlog, which would otherwise hide other delayed messages."""
        if any(_own_rate(actor) is not None for actor in broker.actors.values()):
            _delayed.raise_prefetch(worker)

    def after_consumer_thread_boot(self, broker: Broker, thread: Any) -> None:
        """Makes the thread return its delayed messages after an outage of a Redis broker."""
        _delayed.watch(broker, thread)

    def before_consumer_thread_shutdown(self, broker: Broker, thread: Any) -> None:
        """Returns the thread's delayed and unread messages to a Redis broker."""
        _delayed.return_held()

    def before_delay_message(self, broker: Broker, message: MessageProxy) -> None:
        """Lets the worker enqueue a delayed message that lacks its ticket. The message then fails."""
        _delayed.hold(message)
        if FIELD not in message.options and needs_ticket(broker, message.actor_name):
            message.options.setdefault("retries", 0)

    def before_enqueue(self, broker: Broker, message: Message[Any], delay: int | None) -> None:
        """Rejects a new message that needs a ticket and has none. Gives a retry its new ticket."""
        # A worker would drop a retry that it cannot enqueue.
        if FIELD not in message.options and "retries" not in message.options:
            check_unlocked(broker, message.actor_name)
        # Dramatiq enqueues a delayed message again when its delay has ended.
        if TURN in message.options and delay is None:
            message.options[READY_AT] = time.time()
        running = self._running.get((get_ident(), message.message_id))
        if running is not None and running.guard.is_held and running.has_once_ticket():
            message.options[POSTPONED] = True
        attempt = self._failed.get((get_ident(), message.message_id))
        # The RabbitMQ broker calls this hook again if it has to reconnect.
        if attempt is not None and attempt.had_failed is None:
            attempt.had_failed = attempt.message.failed
            # Dramatiq only logs an error from sending a retry, and would acknowledge the message.
            attempt.message.fail()
            if attempt.ticket is not None:
                message.options.update(attempt.offer((delay or 0) / 1000))
        if attempt is not None or FIELD in message.options or REQUEUES in message.options:
            confirm_pika_channel(broker)

    def after_enqueue(self, broker: Broker, message: Message[Any], delay: int | None) -> None:
        """Passes the lock of a failed message to its retry, which the broker now has."""
        if (running := self._running.get((get_ident(), message.message_id))) is not None:
            actor = broker.actors.get(message.actor_name)
            lock_for = actor_key(self._client, actor, self._policy_of(actor).limit)
            key = lock_for and functools.partial(lock_for, message.args, message.kwargs)
            own = running.own_message(message.options.get(FIELD), key, (delay or 0) / 1000)
            running.own_messages.append(own)
        if (attempt := self._failed.pop((get_ident(), message.message_id), None)) is not None:
            attempt.message.failed = bool(attempt.had_failed)
            attempt.confirm_offer()

    def before_process_message(self, broker: Broker, message: MessageProxy) -> None:
        """Adopts or acquires the message's lock. Requeues or skips the message if it must not run."""
        name, options = message.actor_name, message.options
        actor = broker.actors.get(name)
        has_key = actor is not None and actor.options.get("lock_key") is not None
        has_rate = actor is not None and _own_rate(actor) is not None
        if FIELD not in options:
            warn_of_misplaced_ticket(name, f"the option {FIELD}", options, message.args, message.kwargs)
            # Check again, because the publisher's broker may not have this middleware.
            check_unlocked(broker, name)
            if not has_key and not has_rate:
                return
        try:
            # A middleware cannot turn an exception into a success, so `SkipIfDone` needs a wrapper.
            # Wrapping only now leaves actors that never receive a lock unchanged. A callable object,
            # such as a mock, would lose its methods.
            is_bare = actor and not has_key and not has_rate and body_of(actor) == function_of(actor)
            if actor and is_bare and inspect.isroutine(body_of(actor)):
                self._wrap_body(actor)
            attempt = MessageAttempt(broker, message, self._client, self._policy_of(actor))
            if rate_for := actor_rate(self._client, actor):
                attempt.rate = functools.partial(rate_for, message.args, message.kwargs)
            if FIELD not in options and not has_key:
                run_blocking(attempt.start_unlocked())
                self._unlocked[get_ident()] = attempt
                return
            attempt.begin(actor_key(self._client, actor, attempt.policy.limit))
        except JobRejected:
            skip(message, attempt.failure)
        except SkipMessage:
            raise
        except Exception as error:
            # Dramatiq logs any other exception from this hook and runs the message anyway.
            raise NotLockedError(str(error)) from error
        self._running[get_ident(), message.message_id] = attempt
        if attempt.follow_up is not None:
            self._followed[get_ident(), message.message_id] = attempt

    def _policy_of(self, actor: Actor[..., Any] | None) -> Policy:
        """Returns the middleware's policy, overridden by the actor's options."""
        own = self._policy
        if actor is None:
            return own
        option = actor.options.get
        policy = Policy.of(
            option("when_held") or own.when_held,
            own.expired,
            option("unlocked"),
            option("lock_key"),
            option("inspect_result", own.inspect_result),
            _own_option(actor, "limit"),
            own.busy_delay,
            option("lock_direct_calls", own.lock_direct_calls),
        )
        coalesce, debounce = _own_option(actor, "coalesce"), _own_option(actor, "debounce")
        coalesce = False if coalesce is None else coalesce
        policy = with_merging(policy, self._client, option("lock_key"), coalesce, debounce)
        return replace(policy, retry_ttl=own.retry_ttl)

    def after_process_message(
        self,
        broker: Broker,
        message: MessageProxy,
        *,
        result: Any = None,
        exception: BaseException | None = None,
    ) -> None:
        """Releases the lock, or keeps it for the next attempt if the message failed."""
        if (attempt := self._end_scope(message)) is None:
            return
        if exception is not None and attempt.retries_failures():
            # `Retries` decides after this hook. The message is then enqueued, acknowledged or rejected.
            self._failed[get_ident(), message.message_id] = attempt
            if attempt.ticket is not None:
                message.options[TRIED] = True
                abandon_key(attempt.guard)
                return
        actor = broker.actors.get(message.actor_name)
        try:
            # This raises if the lock was lost. The message has run, so Dramatiq only logs that error.
            run_blocking(attempt.end(exception, result, actor and body_of(actor)))
        except InvalidArgumentError:
            message.fail()
            raise

    def after_skip_message(self, broker: Broker, message: MessageProxy) -> None:
        """Releases the lock of a message that another middleware has skipped."""
        if (attempt := self._end_scope(message)) is not None:
            # A message without a result has done its work, and only its next step was dropped.
            run_blocking(attempt.end(SkipMessage() if attempt.has_result else None))
        elif SKIPPED not in message.options:
            run_blocking(release_discarded(self._client, message.options))

    def _end_scope(self, message: MessageProxy) -> MessageAttempt | None:
        """Ends the message's scope on this thread. Returns its attempt, if it had one."""
        if (counted := self._unlocked.pop(get_ident(), None)) and counted.unlocked is not None:
            counted.unlocked.end()
        if (attempt := self._running.pop((get_ident(), message.message_id), None)) is not None:
            attempt.is_over = True
            _scopes.end(attempt.scope)
        return attempt

    def before_ack(self, broker: Broker, message: MessageProxy) -> None:
        """Records a sent follow-up, or releases the lock if the broker did not accept a retry."""
        _delayed.forget(message)
        done = self._followed.pop((get_ident(), message.message_id), None)
        if done is not None and done.follow_up is not None:
            if done.is_sending and not message.failed:
                done.follow_up.record_sent()
            done.follow_up.end()
        if (attempt := self._failed.pop((get_ident(), message.message_id), None)) is not None:
            attempt.guard.abandon()

    def before_nack(self, broker: Broker, message: MessageProxy) -> None:
        """Releases the lock of a message that has run and failed permanently."""
        self.before_ack(broker, message)

    def after_nack(self, broker: Broker, message: MessageProxy) -> None:
        """Releases the lock of a message that has failed permanently before it could run."""
        run_blocking(release_discarded(self._client, message.options))


def actor_rate(client: Client, actor: Any) -> RateOfCall | None:
    """Returns the function that computes the actor's rate, if the actor has one."""
    rate = None if actor is None else _own_rate(actor)
    return None if actor is None or rate is None else rate_of(client, rate, body_of(actor))


def _own_option(actor: Actor[..., Any], option: str) -> Any:
    """Returns an option of the actor, unless another middleware defines an option of that name."""
    value = actor.options.get(option)
    return None if value is None or _is_shared(actor, option) else value


def _own_rate(actor: Actor[..., Any]) -> Any:
    """Returns the actor's `rate` option, unless its value may be meant for another middleware."""
    rate = actor.options.get("rate")
    is_ours = rate is None or isinstance(rate, (Rate, AsyncRate)) or not _is_shared(actor, "rate")
    return rate if is_ours else None


def _is_shared(actor: Actor[..., Any], option: str) -> bool:
    others = (each for each in actor.broker.middleware if not isinstance(each, QuorlockMiddleware))
    return any(option in each.actor_options for each in others)
