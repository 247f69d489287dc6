"""Stamps and compares the messages of Dramatiq actors with `coalesce` or `debounce`."""

# pyright: basic
# Dramatiq's type information is incomplete.

import functools
from collections.abc import Callable
from typing import Any

from dramatiq import Actor, Broker, Message
from dramatiq.broker import MessageProxy
from dramatiq.common import q_name
from dramatiq.middleware import Middleware

from quorlock.integrations._rules._calls import allow_blocking
from quorlock.integrations._rules._jobs import FIELD, STAMP, WAITED, Policy
from quorlock.integrations._rules._keys import KeyOfCall
from quorlock.integrations._rules._merging import check_expiry, new_stamp
from quorlock.integrations._rules._request_hash import request_hash

# The message option that marks a message which a worker enqueues again. It keeps its stamp.
MOVED = f"{FIELD}_moved"
# The message option that marks a delay as the actor's `debounce`.
_DEBOUNCED = f"{FIELD}_debounced"

# The options that Dramatiq itself changes.
_QUEUE_OPTIONS = ("redis_message_id", "eta", "retries", "traceback", "requeue_timestamp")


def message_hash(message: Message[Any] | MessageProxy) -> str | None:
    """Returns the hash by which equal messages are recognized."""
    options = {name: value for name, value in message.options.items() if name not in _QUEUE_OPTIONS}
    queue = q_name(message.queue_name)
    return request_hash(message.actor_name, queue, message.args, message.kwargs, options)


class Stamping(Middleware):
    """Stamps new messages. It follows the application's middleware, which can add options."""

    def __init__(self) -> None:
        self._actors: dict[str, tuple[KeyOfCall, Policy]] = {}

    @staticmethod
    def add(broker: Broker, actor: Actor[..., Any], lock_for: KeyOfCall, policy: Policy) -> None:
        """Makes `broker` stamp the messages of `actor`, and delays those that the actor sends."""
        if not any(isinstance(each, Stamping) for each in broker.middleware):
            broker.add_middleware(Stamping())
        stamping = next(each for each in broker.middleware if isinstance(each, Stamping))
        stamping._actors[actor.actor_name] = lock_for, policy
        if policy.debounce:
            # A middleware cannot change a message's delay.
            send = functools.partial(type(actor).send_with_options, actor)
            vars(actor)["send_with_options"] = functools.partial(_send_debounced, send, policy)

    def before_enqueue(self, broker: Broker, message: Message[Any], delay: int | None) -> None:
        """Stamps a request. A message that the application sends again is a new request."""
        options = message.options
        if message.actor_name not in self._actors or options.pop(MOVED, False):
            return
        lock_for, policy = self._actors[message.actor_name]
        options.pop(WAITED, None)
        options.pop(STAMP, None)
        # A message with its own delay is never skipped.
        if (options.pop(_DEBOUNCED, False) or not delay) and FIELD not in options:
            key = functools.partial(lock_for, message.args, message.kwargs)
            with allow_blocking():
                options[STAMP] = new_stamp(key, message_hash(message), policy)

    def before_delay_message(self, broker: Broker, message: MessageProxy) -> None:
        """Marks a message that Dramatiq enqueues again when its delay has ended."""
        if message.actor_name in self._actors:
            message.options[MOVED] = True

    def after_process_message(
        self,
        broker: Broker,
        message: MessageProxy,
        *,
        result: Any = None,
        exception: BaseException | None = None,
    ) -> None:
        """Marks a message that `Retries` may enqueue again."""
        if exception is not None and message.actor_name in self._actors:
            message.options[MOVED] = True


def _send_debounced(
    send: Callable[..., Any], policy: Policy, *, delay: Any = None, **options: Any
) -> Any:
    if delay is not None:
        return send(delay=delay, **options)
    if age_ms := options.get("max_age"):
        check_expiry(policy, "max_age", age_ms / 1000)
    return send(delay=round((policy.debounce or 0) * 1000), **options, **{_DEBOUNCED: True})
