"""Computes the due time that identifies a firing of a Celery beat entry on every replica."""

# pyright: basic
# Celery's type information is incomplete.

import copy
from collections.abc import Callable
from datetime import UTC, datetime, timedelta, timezone
from typing import Any

from celery import schedules

from quorlock.errors import invalid

__all__: list[str] = []

# The longest retention that the engine accepts for a schedule.
RETENTION_MAX = timedelta(days=100)

_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_MINUTE, _HOUR, _DAY = timedelta(minutes=1), timedelta(hours=1), timedelta(days=1)


def require_supported(entry: Any) -> None:
    """Rejects an entry whose firings cannot be identified."""
    schedule = entry.schedule
    if not isinstance(schedule, (schedules.crontab, schedules.solar, schedules.schedule)):
        raise invalid(
            "beat_schedule",
            f"entry {entry.name!r} has a schedule of type {type(schedule).__name__}, whose firings "
            "cannot be identified. Use crontab, solar or an interval",
        )
    if isinstance(schedule, schedules.schedule) and not (
        timedelta(milliseconds=1) <= schedule.run_every <= RETENTION_MAX
    ):
        raise invalid(
            "beat_schedule",
            f"the interval of entry {entry.name!r} must be from 1 ms to 100 days. "
            "For a longer period, use crontab",
        )


def due_of(entry: Any, now: datetime) -> datetime:
    """Returns the due time in UTC of the firing that beat sends for `entry` at `now`."""
    require_supported(entry)
    schedule = entry.schedule
    now = schedule.maybe_make_aware(now).astimezone(UTC)
    last_run = schedule.maybe_make_aware(entry.last_run_at)
    if isinstance(schedule, schedules.crontab):
        return _crontab_due(schedule, last_run, now)
    if isinstance(schedule, schedules.solar):
        return _solar_due(schedule, last_run.astimezone(UTC), now)
    return _interval_due(schedule, now)


def aligned(schedule: Any, time: datetime) -> datetime:
    """Returns the start of the interval that contains `time`, or `time` for other types of schedule.

    Celery counts an interval from the last run, so each beat fires at a different time and drifts.
    Counting from this time instead makes all beats fire together.
    """
    if not isinstance(schedule, schedules.schedule) or schedule.run_every <= timedelta(0):
        return time
    time = schedule.maybe_make_aware(time).astimezone(UTC)
    start = _interval_due(schedule, time).astimezone(schedule.tz)
    if schedule.relative and schedule.run_every >= _DAY:
        return start
    # Older versions of Celery add the interval in local time. A fixed offset has no clock changes.
    return start.astimezone(timezone(start.utcoffset() or timedelta(0)))


def _crontab_due(schedule: Any, last_run: datetime, now: datetime) -> datetime:
    # `copy.copy` would call the constructor, and lose the attributes of a subclass.
    frozen = object.__new__(type(schedule))
    vars(frozen).update(vars(schedule))

    def planned_after(start: datetime) -> datetime:
        # Before version 5.7, Celery reads the crontab's fields in the time zone of the last run.
        start = start.astimezone(last_run.tzinfo)
        # Celery can skip the rest of the hour if `start` is not on the current day.
        frozen.nowfun = lambda: start
        local, step, _ = frozen.remaining_delta(start)
        # As in Celery, the sum is the first occurrence of a local time that a clock change repeats.
        planned: datetime = local + step
        return planned.astimezone(UTC)

    return _latest(planned_after, last_run.astimezone(UTC), now)


def _solar_due(schedule: Any, last_run: datetime, now: datetime) -> datetime:
    frozen = copy.copy(schedule)
    frozen.app, frozen.nowfun = schedule.app, lambda: now

    def planned_after(start: datetime) -> datetime:
        remaining: timedelta = frozen.remaining_estimate(start)
        return now + remaining

    # The computed time of an event varies slightly with the start of the search, and rounding would
    # still differ at a boundary. Every replica therefore starts at the last full hour before the event.
    estimate = _latest(planned_after, last_run, now)
    start = _floor(estimate, _HOUR) + _HOUR
    while (planned := planned_after(start)) > estimate + _HOUR:
        start -= _HOUR
    return planned.replace(microsecond=0)


def _interval_due(schedule: Any, now: datetime) -> datetime:
    """Returns `now`, rounded down to a multiple of the interval."""
    period = schedule.run_every
    if not schedule.relative or period < _MINUTE:
        return _floor(now, period)
    # Celery rounds a relative interval down to whole days, hours or minutes of local time.
    unit = next(unit for unit in (_DAY, _HOUR, _MINUTE) if period >= unit)
    period -= period % unit
    local = now.astimezone(schedule.tz)
    if unit == _DAY:
        midnight = _floor(local.replace(tzinfo=UTC), period)
        return midnight.replace(tzinfo=schedule.tz).astimezone(UTC)
    offset = (local.utcoffset() or timedelta(0)) % unit
    return _floor(now + offset, period) - offset


def _latest(
    planned_after: Callable[[datetime], datetime], last_run: datetime, now: datetime
) -> datetime:
    """Returns the latest planned time that is after `last_run` and not after `now`.

    The search goes back from `now` in doubling steps, so that it is short even after a long downtime.
    """
    span = _MINUTE
    while (planned := planned_after(max(last_run, now - span))) > now and now - span > last_run:
        span *= 2
    while (following := planned_after(planned + _MINUTE / 2)) <= now:
        planned = following
    return planned


def _floor(time: datetime, period: timedelta) -> datetime:
    return time - (time - _EPOCH) % period
