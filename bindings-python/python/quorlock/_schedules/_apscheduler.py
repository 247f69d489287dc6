"""Reads a schedule's window from the trigger of the APScheduler job that is running.

APScheduler 3 passes neither the trigger nor the planned time to a job. Every executor calls the job
from a function in `apscheduler.executors.base`, which has both as local variables.
"""

import itertools
import sys
from datetime import datetime, timedelta
from types import FrameType
from typing import Any, NamedTuple

__all__: list[str] = []

_MILLISECOND = timedelta(milliseconds=1)


class Timer(NamedTuple):
    """The timer that has started the running job."""

    window: timedelta
    planned: float
    """The Unix time for which this replica planned the job."""
    first_calls: dict[str, float]
    """The Unix time at which this run of the job first called each schedule, by name."""


def running_timer() -> Timer | None:
    """Returns the timer of the job that is calling this function, or `None` if it is unknown."""
    frame: FrameType | None = sys._getframe(1)
    while frame is not None and frame.f_globals.get("__name__") != "apscheduler.executors.base":
        frame = frame.f_back
    variables = {} if frame is None else frame.f_locals
    if "job" not in variables or "run_time" not in variables:
        return None
    window, planned = _window_of(variables["job"].trigger), variables["run_time"].timestamp()
    # A frame keeps extra keys of `f_locals` until it returns, in a thread, task or process alike.
    # One frame can run the job for several planned times.
    first_calls = variables.setdefault(f"quorlock:{planned}", {})
    return None if window is None else Timer(window, planned, first_calls)


def _window_of(trigger: Any) -> timedelta | None:
    if _is(trigger, "interval", "IntervalTrigger"):
        interval: timedelta = trigger.interval
        return interval // _MILLISECOND * _MILLISECOND
    seconds, jitter = _cron_seconds(trigger)
    if not seconds:
        return None
    gaps = (later - earlier for earlier, later in itertools.pairwise([*seconds, seconds[0] + 60]))
    window = min(gaps)
    # Jitter differs between replicas, so it must not move a firing into the next window. Each window
    # ends up to a second early, and a window that does not divide a minute starts at varying seconds.
    room = min(window - 1 - second % window for second in seconds) if 60 % window == 0 else 0
    return timedelta(seconds=window) if jitter <= room else None


def _cron_seconds(trigger: Any) -> tuple[list[int], float]:
    """Returns the seconds of a minute at which cron triggers can fire, and their longest jitter."""
    jitter = getattr(trigger, "jitter", None) or 0
    if _is(trigger, "cron", "CronTrigger"):
        field = next(field for field in trigger.fields if field.name == "second")
        values = (field.get_next_value(datetime.min.replace(second=second)) for second in range(60))
        return sorted({value for value in values if value is not None}), jitter
    if _is(trigger, "combining", "BaseCombiningTrigger"):
        parts = [_cron_seconds(part) for part in trigger.triggers]
        if parts and all(seconds for seconds, _ in parts):
            combined = sorted({second for seconds, _ in parts for second in seconds})
            return combined, jitter + max(longest for _, longest in parts)
    return [], 0


def _is(trigger: object, module: str, name: str) -> bool:
    return isinstance(trigger, getattr(sys.modules.get(f"apscheduler.triggers.{module}"), name, ()))
