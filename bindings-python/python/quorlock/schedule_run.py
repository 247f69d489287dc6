"""The record of one run of a schedule."""

from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any, Literal

__all__ = ["ScheduleRun"]


@dataclass(frozen=True)
class ScheduleRun:
    """One run of a schedule's job on any replica. `Schedule.last_run` returns it."""

    due: datetime
    """The firing's due time in UTC. For a manual run, the time of the call."""
    started: datetime
    """The time in UTC at which the run started."""
    runner: str
    """The process that ran the job, as ``host/pid/language/label``."""
    duration: float | None
    """The duration in seconds. ``None`` while the job is running, or if the runner died."""
    outcome: Literal["running", "succeeded", "failed", "interrupted"]
    """``failed`` if the job raised an exception, or returned a future or process that failed.
    ``interrupted`` if the run was abandoned or lost its lock, or if the runner died.
    """

    @classmethod
    def _from_native(cls, fields: tuple[Any, ...] | None) -> ScheduleRun | None:
        if fields is None:
            return None
        due, started = (datetime.fromtimestamp(seconds, UTC) for seconds in fields[:2])
        return cls(due, started, *fields[2:])
