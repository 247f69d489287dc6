"""Makes one call of a `scheduled` function resume its schedule, or run the job immediately.

The request is passed in a context variable. The call can thus go through the user's own callable, with
its bound `self` and outer decorators, and the decorated function stays a plain, picklable function.
"""

import contextlib
import functools
from collections.abc import Generator
from contextvars import ContextVar
from dataclasses import dataclass
from typing import Any, Literal

from quorlock._arguments._keys import wrapped_by
from quorlock._arguments._signature import signature_of
from quorlock._runtime._events import logger
from quorlock.errors import invalid

__all__: list[str] = []

_ATTRIBUTE = "_quorlock_scheduled"


class Job:
    """Identifies one decorated function."""

    def __init__(self, client: object, function: Any) -> None:
        self.client = client
        self._function = function

    def mark(self, wrapper: Any) -> Any:
        """Returns `wrapper`, which `requested` now recognizes. `functools.wraps` copies the mark."""
        setattr(wrapper, _ATTRIBUTE, self)
        return wrapper

    @contextlib.contextmanager
    def call(self, args: tuple[Any, ...], kwargs: dict[str, Any]) -> Generator[Request | None]:
        """Yields the request for this call, or `None` for a timer's call. Hides it from the job."""
        request = _request.get()
        if request is None or request.job is not self or request.has_returned:
            yield None
            return
        request.has_arrived = True
        # A missing argument would otherwise be recorded as a failed run, which is not repeated.
        with contextlib.suppress(ValueError):
            signature_of(self._function, follow_wrapped=False).bind(*args, **kwargs)
        token = _request.set(None)
        try:
            yield request
        finally:
            _request.reset(token)


@dataclass
class Request:
    """One call of `Client.resume` or `Client.run_now`."""

    job: Job
    action: Literal["resume", "run_now"]
    resumed: int = 0
    has_arrived: bool = False
    # A task that an outer decorator started keeps a copy of the context.
    has_returned: bool = False


_request: ContextVar[Request | None] = ContextVar("quorlock_scheduled_request", default=None)


@contextlib.contextmanager
def requested(
    client: object, function: Any, action: Literal["resume", "run_now"]
) -> Generator[Request]:
    """Makes the calls of `function` in this block perform `action`."""
    request = Request(_job_of(client, function), action)
    token = _request.set(request)
    try:
        yield request
    finally:
        request.has_returned = True
        _request.reset(token)
    if not request.has_arrived:
        logger.warning(
            "%s() had no effect on %r, because a decorator above `scheduled` did not call the function "
            "in this thread or task",
            action,
            function,
        )


def _job_of(client: object, function: Any) -> Job:
    while isinstance(function, functools.partial):
        function = function.func
    for link in wrapped_by(function):
        job = getattr(link, _ATTRIBUTE, None)
        if isinstance(job, Job):
            if job.client is not client:
                raise invalid("job", "was decorated by another client. Call this method on that client")
            return job
    raise invalid(
        "job", "must be a function or method with @client.scheduled(). Pass it without calling it"
    )
