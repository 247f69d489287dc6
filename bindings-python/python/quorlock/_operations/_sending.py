"""Checks and messages that the `publish` methods of locks and guards share."""

import contextlib
import inspect
from collections.abc import Generator

from quorlock._holding._running import is_pending_or_failed
from quorlock._results._parts import parts_of
from quorlock._results._unstarted import reject_unstarted
from quorlock._runtime._events import logger
from quorlock.errors import InvalidArgumentError, QuorlockError, invalid

_warned: set[str] = set()


def check_send(send: object) -> None:
    """Rejects a `send` argument that is not a function."""
    is_function = callable(send)
    if not is_function:
        raise invalid("send", f"must be a function that sends the job, but is a {type(send).__name__}")


def reject_awaitable(result: object) -> None:
    """Rejects the result of an asynchronous `send` in a blocking call, which has sent nothing."""
    if inspect.isawaitable(result):
        if inspect.iscoroutine(result):
            result.close()
        raise invalid(
            "send",
            "is asynchronous, so it sends no job in a blocking call. "
            "Use AsyncClient and `await lock.publish(...)`. If send returns a library's future, "
            "such as Kafka's, wait for that future inside the function instead",
        )


def reject_unsent(result: object) -> None:
    """Rejects a result of `send` that has not run. Warns once per type of an unfinished future."""
    advice = "so the job may not have been sent. Run it inside the function"
    parts = parts_of(result)
    reject_unstarted("send", result, parts, advice)
    for future in filter(is_pending_or_failed, parts):
        _warn_once(
            f"send returned an unfinished or failed {type(future).__name__}. The job counts as sent, "
            "even if it never reaches the queue. If that future sends the job, wait for it inside the "
            "function, with result(), get() or await"
        )


def _warn_once(message: str) -> None:
    if message not in _warned:
        _warned.add(message)
        logger.warning("%s", message)


def warn_of_short_ticket(error: QuorlockError) -> None:
    """Logs a failed confirmation. Raising it would make the caller send the job again."""
    logger.warning("%s", error)


@contextlib.contextmanager
def naming(field: str, argument: str) -> Generator[None]:
    """Makes an `InvalidArgumentError` for `field` name `argument`. Its `field` does not change."""
    try:
        yield
    except InvalidArgumentError as error:
        if error.field == field and error.argument is not None:
            # Search from the end, because the resource at the start can contain the same word.
            context, message, rest = str(error).rpartition(error.message)
            context = argument.join(context.rsplit(error.argument, 1))
            error.args = (context + message + rest,)
            error.argument = argument
        raise


def naming_ticket_ttl() -> contextlib.AbstractContextManager[None]:
    """Makes an error for the ticket's TTL name `ticket_ttl`, and not the `ttl` of `detach`."""
    return naming("detach.ttl_ms", "ticket_ttl")
