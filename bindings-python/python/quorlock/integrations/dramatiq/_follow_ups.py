"""Finds and sends the messages that Dramatiq sends after a success."""

# pyright: basic
# Dramatiq's type information is incomplete.

import contextlib
from typing import Any

from dramatiq import Broker, middleware
from dramatiq.broker import MessageProxy
from dramatiq.results import ResultError, Results

from quorlock._runtime._events import logger
from quorlock.client import Client
from quorlock.errors import AlreadyDoneError
from quorlock.integrations._rules._follow_ups import FollowUp, missing_result
from quorlock.integrations._rules._jobs import FIELD, JobDone, JobRejected

# The options that send further messages after a success, and the middleware that sends them.
_SENDERS = {
    "pipe_target": middleware.Pipelines,
    "on_success": middleware.Callbacks,
    "group_completion_callbacks": middleware.GroupCallbacks,
}

_SENT_BY_OTHER = (
    "the step after job %s does not run: the job was skipped because another message has done its "
    "work. If the step must still run, send it yourself, and leave completed jobs out of a group"
)


def follow_up_of(
    client: Client, broker: Any, message: MessageProxy, redelivery: float
) -> FollowUp | None:
    """Returns the records of `message`, or `None` if no message follows it."""
    if not any(_option(broker, message, name) for name in _SENDERS):
        return None

    def broker_set(name: str, *args: Any, **options: Any) -> Any:
        return broker.client.set(f"{broker.namespace}:{name}", *args, **options)

    # Importing `RedisBroker` would require redis-py.
    is_redis = hasattr(broker, "namespace") and hasattr(getattr(broker, "client", None), "set")
    takes_result = _pipes_result(broker, message) or bool(_option(broker, message, "on_success"))
    setter = broker_set if is_redis else None
    return FollowUp(client, message.message_id, redelivery, setter, takes_result)


def follow_skipped(
    broker: Broker, message: MessageProxy, follow_up: FollowUp, cause: JobRejected
) -> Exception | None:
    """Sends the follow-up that a skipped message still owes. Returns an error if the message fails."""
    if isinstance(cause, JobDone) and follow_up.has_run():
        if follow_up.is_owed():
            stored = stored_results(broker, message)
            if not stored and follow_up.takes_result and not follow_up.returned_none():
                lost = report_missing_result(message, cause)
                if follow_up.has_run(if_unknown=False):
                    _send_on_failure(broker, message, lost)
                return lost
            _send_follow_up(broker, message, stored[0] if stored else None)
            follow_up.record_sent()
        return None
    # With a ticket, another message sends the same follow-up.
    is_only_sender = FIELD not in message.options
    is_dropped = follow_up.takes_result or is_only_sender
    if not is_dropped or follow_up.is_running() or stored_results(broker, message):
        return None
    if isinstance(cause, JobDone) and not follow_up.takes_result:
        error: Exception = AlreadyDoneError(_SENT_BY_OTHER % message.actor_name)
        logger.error("%s", error)
    else:
        error = report_missing_result(message, cause)
    is_awaited = _pipes_result(broker, message) or "group_completion_callbacks" in message.options
    return error if is_only_sender and is_awaited else None


def report_missing_result(message: MessageProxy, cause: JobRejected | AlreadyDoneError) -> Exception:
    """Logs and returns the reason why the step after `message` does not run."""
    error = missing_result(message.actor_name, cause)
    logger.error("%s", error)
    return error


def stored_results(broker: Broker, message: MessageProxy) -> list[Any]:
    """Returns the result of `message` from each result backend that has one."""
    results = []
    for each in broker.middleware:
        if isinstance(each, Results):
            with contextlib.suppress(ResultError):
                results.append(each.backend.get_result(message))
    return results


def _option(broker: Any, message: MessageProxy, name: str) -> Any:
    declared = getattr(broker.actors.get(message.actor_name), "options", {})
    return message.options.get(name) or declared.get(name)


def _pipes_result(broker: Any, message: MessageProxy) -> bool:
    target = message.options.get("pipe_target")
    # Dramatiq reads `pipe_ignore` from the next message, but from the current actor.
    declared = getattr(broker.actors.get(message.actor_name), "options", {})
    return bool(target and not (target["options"].get("pipe_ignore") or declared.get("pipe_ignore")))


def _send_follow_up(broker: Broker, message: MessageProxy, result: object) -> None:
    for each in reversed(broker.middleware):
        if isinstance(each, tuple(_SENDERS.values())):
            each.after_process_message(broker, message, result=result)


def _send_on_failure(broker: Broker, message: MessageProxy, error: Exception) -> None:
    for each in broker.middleware:
        if isinstance(each, middleware.Callbacks):
            each.after_process_message(broker, message, exception=error)  # type: ignore[no-untyped-call]
