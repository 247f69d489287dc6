"""Wraps the function of a Dramatiq actor, and checks the actor's options."""

# pyright: basic
# Dramatiq's type information is incomplete.

import functools
from collections.abc import Callable
from threading import get_ident
from typing import Any

from dramatiq import Actor, Broker, GenericActor
from dramatiq.middleware import AgeLimit, MiddlewareError

from quorlock._holding import _scopes
from quorlock.client import Client
from quorlock.errors import invalid
from quorlock.integrations._rules._calls import at_rate, call_locked
from quorlock.integrations._rules._jobs import (
    Policy,
)
from quorlock.integrations._rules._keys import KeyOfCall, key_of
from quorlock.integrations._rules._merging import check_expiry
from quorlock.integrations._rules._pairs import covers
from quorlock.integrations._rules._rates import RateOfCall
from quorlock.integrations.dramatiq._messages import (
    MessageAttempt,
)

# The attribute of an actor's wrapper that holds the original function.
_BODY = "quorlock_body"


class NotLockedError(MiddlewareError):
    """A message must run under a lock, but has no ticket or could not get its lock.

    If the sender raises this error, the message is not enqueued. If a worker raises it, the message
    fails and is retried as usual.
    """


def wrap_body(
    actor: Actor[..., Any],
    policy: Policy,
    lock_for: KeyOfCall | None,
    rate_for: RateOfCall | None,
    running: dict[tuple[int, str], MessageAttempt],
    unlocked_by_thread: dict[int, MessageAttempt],
) -> None:
    """Wraps the actor's function, so that no call runs without the lock for its arguments."""
    # `body_of` recognizes the wrapper by its globals, so both must stay in one module.
    body = body_of(actor)

    @functools.wraps(body)
    def wrapper(*args: Any, **kwargs: Any) -> Any:
        guard = _scopes.current()
        call: Callable[[], Any] = functools.partial(body, *args, **kwargs)
        attempt = next((each for each in list(running.values()) if each.guard is guard), None)
        is_message = attempt is not None and attempt.enters(actor)
        if (unlocked := unlocked_by_thread.get(get_ident())) is not None and unlocked.enters(actor):
            return unlocked.call_actor(call)
        if rate_for is not None and not is_message and policy.lock_direct_calls:
            call = at_rate(rate_for(args, kwargs), call, is_locked=lock_for is not None)
        if lock_for is not None and (is_message or policy.lock_direct_calls):
            lock = lock_for(args, kwargs)
            if attempt is None or not covers(attempt.guard, lock):
                call = functools.partial(call_locked, lock, policy, call)
        return attempt.call_actor(call) if attempt is not None and is_message else call()

    # For an async actor, `fn.__wrapped__` must remain the coroutine function.
    vars(wrapper).update(getattr(body, "__dict__", {}))
    setattr(wrapper, _BODY, body)
    if isinstance(actor.fn, GenericActor):
        vars(actor.fn)["perform"] = wrapper
    else:
        actor.fn = wrapper


def function_of(actor: Actor[..., Any]) -> Any:
    """Returns the function that an actor calls. For a class-based actor, this is `perform`."""
    return actor.fn.perform if isinstance(actor.fn, GenericActor) else actor.fn


def body_of(actor: Actor[..., Any]) -> Any:
    """Returns the user's function of an actor, without this module's wrapper."""
    function = function_of(actor)
    original = getattr(function, _BODY, None)
    # A decorator on top of the wrapper copies the attribute, and must not be skipped.
    return original if getattr(function, "__globals__", None) is globals() else function


def actor_key(client: Client, actor: Any, limit: int | None = None) -> KeyOfCall | None:
    """Returns the function that computes the actor's lock, if the actor has a `lock_key`."""
    key = None if actor is None else actor.options.get("lock_key")
    return None if actor is None or key is None else key_of(client, key, body_of(actor), limit)


def check_merging(broker: Broker, actor: Actor[..., Any], policy: Policy) -> None:
    """Raises an error if one of Dramatiq's own options rules out `coalesce` or `debounce`."""
    if policy.debounce is None:
        return
    if actor.options.get("on_success"):
        raise invalid(
            "on_success", "cannot be combined with coalesce or debounce, because it needs a run"
        )
    for each in broker.middleware:
        if isinstance(each, AgeLimit) and (age_ms := actor.options.get("max_age", each.max_age)):
            check_expiry(policy, "max_age", age_ms / 1000)


def needs_ticket(broker: Broker, name: str) -> bool:
    actor = broker.actors.get(name)
    return actor is not None and actor.options.get("unlocked") == "fail"


def check_unlocked(broker: Broker, name: str) -> None:
    if needs_ticket(broker, name):
        raise NotLockedError("this message has no lock: send it with send_locked(), not send()")
