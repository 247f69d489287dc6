"""Releases the lock of a message that a Celery worker has discarded as unknown or invalid."""

import time
from collections.abc import Mapping
from typing import Any
from weakref import WeakKeyDictionary

from quorlock._runtime._events import logger
from quorlock.errors import QuorumUnavailableError
from quorlock.integrations._rules._acquiring import abandon_ticket, run_blocking
from quorlock.integrations._rules._jobs import FIELD, POSTPONED

# A call blocks the worker's main process, so a client without a quorum is skipped for this long.
_SKIP_SECONDS = 60

# The `time.monotonic()` until which each task's client is skipped.
_skipped_until: WeakKeyDictionary[Any, float] = WeakKeyDictionary()


def can_return(consumer: Any, signal: Any) -> bool:
    """Returns whether a discarded message can be delivered again, and so still needs its lock.

    Other brokers can redeliver it, for example by a dead-letter policy that a worker cannot see.
    Another receiver of the signal can send it again.
    """
    is_deleted = consumer.connection.transport.driver_type in ("redis", "memory")
    return not is_deleted or len(signal.receivers) > 1


def release_with_any_client(tasks: list[Any], headers: Mapping[str, Any]) -> None:
    """Tries each task's client, because only a client with the publisher's nodes finds the lock."""
    ticket, is_postponed = headers.get(FIELD), bool(headers.get(POSTPONED))
    if not isinstance(ticket, str):
        return
    for task in {id(task.quorlock_client): task for task in tasks}.values():
        if time.monotonic() < _skipped_until.get(task, 0):
            continue
        try:
            if run_blocking(abandon_ticket(task.quorlock_client, ticket, is_postponed=is_postponed)):
                return
        except QuorumUnavailableError:
            _skipped_until[task] = time.monotonic() + _SKIP_SECONDS
        except Exception:
            # An unrelated task can have a lazy client that this worker cannot create.
            logger.debug("the client of %s cannot release a discarded task", task.name, exc_info=True)
