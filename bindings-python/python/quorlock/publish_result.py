"""The outcome of one job of a bulk call."""

from dataclasses import dataclass
from typing import Generic, Literal, TypeVar

__all__ = ["PublishResult"]

_T = TypeVar("_T")


@dataclass(frozen=True)
class PublishResult(Generic[_T]):
    """The outcome of one row of `Client.publish_many`, or of a queue adapter's bulk call."""

    name: str | None
    """The name of the row's lock. `None` if the row has no valid lock."""
    status: Literal["published", "held", "done", "failed"]
    """`published` if this call sent the job. `held` if the job is queued or running, or its lock has
    another holder. `done` if the run-once job has completed. `failed` appears only in
    `PublishError.results`: publish that row again.
    """
    value: _T | None = None
    """The result of the send, such as the queue's job object. `None` unless the job was published."""
    error: Exception | None = None
    """The reason why the row failed. `None` for any other status."""
