"""Finds and sends the messages that Dramatiq sends after a success."""

# pyright: basic
# Dramatiq's type information is incomplete.

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING, Any

from dramatiq import middleware
from dramatiq.results import ResultError, Results

from quorlock.integrations._follow_ups import FollowUp

if TYPE_CHECKING:
    from dramatiq import Broker
    from dramatiq.broker import MessageProxy

    from quorlock.client import Client

# The options that send further messages after a success, and the middleware that sends them.
_SENDERS = {
    "pipe_target": middleware.Pipelines,
    "on_success": middleware.Callbacks,
    "group_completion_callbacks": middleware.GroupCallbacks,
}


def follow_up_of(
    client: Client, broker: Any, message: MessageProxy, redelivery: float
) -> FollowUp | None:
    """Returns the records of `message`, or `None` if no message follows it."""
    declared = getattr(broker.actors.get(message.actor_name), "options", {})
    if not any(message.options.get(name) or declared.get(name) for name in _SENDERS):
        return None

    def broker_set(name: str, *args: Any, **options: Any) -> Any:
        return broker.client.set(f"{broker.namespace}:{name}", *args, **options)

    # Importing `RedisBroker` would require redis-py.
    is_redis = hasattr(broker, "namespace") and hasattr(getattr(broker, "client", None), "set")
    return FollowUp(client, message.message_id, redelivery, broker_set if is_redis else None)


def send_follow_up(broker: Broker, message: MessageProxy) -> None:
    """Sends the messages that follow a success, with the stored result if there is one."""
    result = None
    for each in broker.middleware:
        if isinstance(each, Results):
            with contextlib.suppress(ResultError):
                result = each.backend.get_result(message)
    for each in reversed(broker.middleware):
        if isinstance(each, tuple(_SENDERS.values())):
            each.after_process_message(broker, message, result=result)
