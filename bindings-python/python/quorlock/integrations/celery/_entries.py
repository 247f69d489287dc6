"""Sends the task of a beat entry through Celery's own `apply_entry`, which monitoring tools wrap."""

# pyright: basic
# Celery's type information is incomplete.

from collections.abc import Callable
from typing import Any

from celery.beat import SchedulingError

from quorlock._runtime._events import logger

__all__: list[str] = []


def send_entry(scheduler: Any, apply_entry: Callable[..., object], entry: Any, producer: Any) -> None:
    """Calls the inherited `apply_entry` of `scheduler`, and raises the error that it only logs.

    Raises:
        SchedulingError: The task was not sent.
    """
    failure: Exception | None = None
    has_attempted = False
    apply_async, replaced = scheduler.apply_async, vars(scheduler).get("apply_async")

    def observed(*args: Any, **options: Any) -> Any:
        nonlocal failure, has_attempted
        has_attempted, failure = True, None
        try:
            return apply_async(*args, **options)
        except Exception as error:
            failure = error
            raise

    # Unlike an overriding method, an instance attribute also observes the `apply_async` of a subclass.
    scheduler.apply_async = observed
    try:
        # Sentry's wrapper requires `producer` to be a keyword argument.
        apply_entry(entry, producer=producer)
    except Exception as error:
        if not has_attempted:
            raise SchedulingError(f"apply_entry failed before sending the task: {error!r}") from error
        logger.exception("a wrapper of apply_entry failed for %r", entry.name)
    finally:
        del scheduler.apply_async
        if replaced is not None:
            scheduler.apply_async = replaced
    if failure is not None:
        raise failure
