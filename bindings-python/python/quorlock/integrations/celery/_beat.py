"""Celery beat schedulers that can run on several replicas. See `docs/guides/python-schedulers.md`."""

# pyright: basic
# Celery's type information is incomplete.

import time
from collections import deque
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from typing import Any, NamedTuple

from celery import beat, schedules
from celery.utils.imports import symbol_by_name

from quorlock._quorlock import seconds_of
from quorlock._runtime._events import logger
from quorlock.client import Client
from quorlock.errors import (
    ConfigError,
    InvalidArgumentError,
    LockContendedError,
    LockTimeoutError,
    QuorlockError,
    excerpt,
    invalid,
)
from quorlock.guard import Guard
from quorlock.integrations.celery._due import RETENTION_MAX, aligned, due_of, require_supported
from quorlock.integrations.celery._entries import send_entry
from quorlock.schedule import Schedule

__all__: list[str] = []

_DEFAULT_RETENTION = timedelta(days=1)
# How often a beat checks a firing whose lock another beat holds.
_POLL_SECONDS = 0.25
# After an error, the delay before the next attempt doubles up to this limit.
_RETRY_MAX_SECONDS = 10.0
# The key in the schedule file for the due times of the unsent firings, by entry name.
_UNSENT_KEY = "quorlock_unsent"


class _Firing(NamedTuple):
    """A firing that is not recorded as sent."""

    entry: Any
    producer: Any
    due: datetime
    # Whether this beat has sent the task, so that only the record is missing.
    is_sent: bool = False


@dataclass
class _Backlog:
    """The unsent firings of one entry, oldest first."""

    firings: deque[_Firing] = field(default_factory=deque)
    retry_at: float = 0.0
    error_delay: float = _POLL_SECONDS
    # Whether the beat has yet to read the firings that earlier beats left unfinished.
    must_resume: bool = False


class Scheduler(beat.Scheduler):  # type: ignore[misc]
    """A Celery beat scheduler that sends each firing once, however many beats are running.

    Start every beat with `--scheduler quorlock.integrations.celery:Scheduler`. After a start, it
    sends the firings that another beat began to send but did not finish. This class keeps no file, so
    it does not catch up with firings that no beat saw. `PersistentScheduler` does.

    The scheduler reads two Celery settings:

    * `quorlock_client` is a `Client`, or its import path, such as `"tasks:client"`. Required.
    * `quorlock_beat_retention` is how long the nodes remember a sent firing, in seconds. An older
      firing is skipped. Default: 24 hours. An interval entry uses at least twice its interval, up
      to the maximum of 100 days.

    Raises:
        InvalidArgumentError: A setting is missing or invalid, or an entry's schedule is not a
            `crontab`, a `solar` event or an interval.
    """

    schedule: Any

    def __init__(self, app: Any, *args: Any, **kwargs: Any) -> None:
        self._client = client_of(app)
        self._retention = _retention_of(app, self._client)
        self._backlogs: dict[str, _Backlog] = {}
        self._reserved: dict[str, Any] = {}
        super().__init__(app, *args, **kwargs)

    def setup_schedule(self) -> None:
        """Loads the entries, and rejects an entry whose firings cannot be identified."""
        super().setup_schedule()
        for entry in self.schedule.values():
            require_supported(entry)
            self._schedule_of(entry)
            self._backlogs.setdefault(entry.name, _Backlog()).must_resume = True

    def populate_heap(self, *args: Any, **kwargs: Any) -> None:
        """Plans the first firing of each entry. An interval fires at multiples of its length."""
        for entry in self.schedule.values():
            entry.last_run_at = aligned(entry.schedule, entry.last_run_at)
        super().populate_heap(*args, **kwargs)

    def is_due(self, entry: Any) -> tuple[bool, float]:
        """Returns whether `entry` is due, and the seconds until its next firing."""
        is_due, delay = super().is_due(entry)
        if is_due and isinstance(entry.schedule, schedules.schedule):
            start = aligned(entry.schedule, entry.default_now())
            delay = max(0.0, entry.schedule.remaining_estimate(start).total_seconds())
        return is_due, delay

    def reserve(self, entry: Any) -> Any:
        """Returns the entry for the next firing. `apply_entry` stores that entry.

        Beat connects to the broker between the two calls, and can be stopped while it waits. The
        stored entry must then still be due.
        """
        following = self._reserved[entry.name] = next(entry)
        following.last_run_at = aligned(following.schedule, following.last_run_at)
        return following

    def apply_entry(self, entry: Any, producer: Any = None) -> None:
        """Sends the entry's task unless another beat has sent it. Never waits for another beat."""
        # Use the time that `reserve` has read. The clock may have reached the next firing since.
        following = self._reserved.pop(entry.name, None)
        now = entry.default_now() if following is None else following.last_run_at
        try:
            self._queue(_Firing(entry, producer, due_of(entry, now)))
        except InvalidArgumentError as error:
            logger.error("beat did not send %r: %s", excerpt(entry.name), error)
        if following is not None:
            self.schedule[entry.name] = following
        if entry.name in self._backlogs:
            self._advance(entry.name)

    def tick(self, *args: Any, **kwargs: Any) -> float:
        """Runs one iteration of beat, and retries one unsent firing. Returns the seconds to sleep."""
        delay = super().tick(*args, **kwargs) or 0.0
        wake_at = time.monotonic() + delay
        if self._backlogs:
            self._advance(min(self._backlogs, key=lambda name: self._backlogs[name].retry_at))
        wake_at = min([wake_at, *(backlog.retry_at for backlog in self._backlogs.values())])
        return float(max(0.0, wake_at - time.monotonic()))

    def _queue(self, firing: _Firing) -> None:
        self._backlogs.setdefault(firing.entry.name, _Backlog()).firings.append(firing)

    def _advance(self, name: str) -> None:
        """Makes one attempt to send the oldest firing of an entry, if its retry time has come."""
        backlog = self._backlogs[name]
        firings = backlog.firings
        if time.monotonic() < backlog.retry_at:
            return
        try:
            if backlog.must_resume:
                self._resume(name, backlog)
            if firings:
                if not self._send(firings[0]):
                    # Without the record, the next beat that starts would send the task again.
                    firings[0] = firings[0]._replace(is_sent=True)
                    self._send(firings[0])
                firings.popleft()
        except LockContendedError, LockTimeoutError:
            backlog.retry_at = time.monotonic() + _POLL_SECONDS
        except (QuorlockError, beat.SchedulingError) as error:
            delay = backlog.error_delay = min(2 * backlog.error_delay, _RETRY_MAX_SECONDS)
            backlog.retry_at = time.monotonic() + delay
            action = "check for unsent firings of"
            if firings:
                action = "record the sent firing of" if firings[0].is_sent else "send"
            logger.error(
                "beat could not %s %r, and retries in %gs: %s", action, excerpt(name), delay, error
            )
        else:
            backlog.error_delay = _POLL_SECONDS
            if not firings:
                del self._backlogs[name]

    def _resume(self, name: str, backlog: _Backlog) -> None:
        """Adds the firings that a beat began to send, but that are not recorded as sent."""
        due_times: list[float] = []
        if (entry := self.schedule.get(name)) is not None:
            native = self._schedule_of(entry)._native
            try:
                due_times = self._client._run(native.unfinished, time.time(), wait=0)
            except ConfigError as error:
                logger.warning("beat cannot resume the unsent firings of %r: %s", excerpt(name), error)
        unfinished = [_Firing(entry, None, datetime.fromtimestamp(due, UTC)) for due in due_times]
        # If a firing is queued twice, its second attempt finds the completion mark.
        firings = sorted([*backlog.firings, *unfinished], key=lambda firing: firing.due)
        backlog.firings.clear()
        backlog.firings.extend(firings)
        backlog.must_resume = False

    def _send(self, firing: _Firing) -> bool:
        """Sends and records `firing`, unless it is recorded or too old.

        Returns `False` if this call sent the task but could not record it. Raises after other failures.
        """
        entry = firing.entry
        if datetime.now(UTC) - firing.due > self._retention_for(entry):
            if not firing.is_sent:
                logger.warning(
                    "beat skipped the firing of %r at %s: it is older than quorlock_beat_retention, so "
                    "another beat may have sent it",
                    entry.name,
                    firing.due.isoformat(),
                )
            return True
        failure: Exception | None = None
        has_started = False
        apply_entry = super().apply_entry

        def send(guard: Guard, due: datetime) -> None:
            nonlocal failure, has_started
            has_started = True
            if firing.is_sent:
                return
            # A broker outage can block the send for longer than the client's `hold_max`.
            guard._native.repeat_after_hold_max()
            try:
                send_entry(self, apply_entry, entry, firing.producer)
            except beat.SchedulingError as error:
                failure = error
                guard.abandon()

        try:
            self._schedule_of(entry).run(send, firing.due, wait=0)
        except Exception as error:
            if not has_started or firing.is_sent:
                raise
            if failure is None:
                # The lock was lost or the schedule file could not be written. Do not send again.
                logger.warning(
                    "beat sent %r, but then failed to record it: %s", excerpt(entry.name), error
                )
                return False
        if failure is not None:
            raise failure
        # After `Client.stop_schedules`, `run` returns as it does for a firing that was sent.
        if not has_started and self._client._schedule_stop.is_set:
            raise beat.SchedulingError("the client's schedules were stopped")
        return True

    def _schedule_of(self, entry: Any) -> Schedule:
        name = f"celery-beat:{self.app.main or ''}:{entry.name}"
        return self._client.schedule(name, retention=self._retention_for(entry))

    def _retention_for(self, entry: Any) -> timedelta:
        if isinstance(entry.schedule, schedules.schedule):
            period: timedelta = entry.schedule.run_every
            return max(self._retention, min(2 * period, RETENTION_MAX))
        return self._retention


class PersistentScheduler(Scheduler, beat.PersistentScheduler):  # type: ignore[misc]
    """A `Scheduler` that stores the last run times in a file, like Celery's default scheduler.

    After a restart, it sends the firings that were unsent when it stopped, and the latest firing that
    it missed. It skips those that another beat has sent. Each beat needs a separate file.
    """

    _store: Any
    _is_open = False

    def setup_schedule(self) -> None:
        """Loads the entries, and the firings that were unsent when beat stopped."""
        super().setup_schedule()
        unsent = self._store.get(_UNSENT_KEY, {})
        for name, entry in self.schedule.items():
            for due in unsent.get(name, ()):
                self._queue(_Firing(entry, None, due))
        self._is_open = True

    def sync(self) -> None:
        """Writes the unsent firings to the file, and then the last run times."""
        # Celery also calls this method during the setup, and after it has closed the file.
        if self._is_open:
            self._store[_UNSENT_KEY] = {
                name: [firing.due for firing in backlog.firings if not firing.is_sent]
                for name, backlog in self._backlogs.items()
            }
        super().sync()

    def close(self) -> None:
        """Writes and closes the file."""
        try:
            super().close()
        finally:
            self._is_open = False


def client_of(app: Any) -> Client:
    """Returns the client that the Celery setting `quorlock_client` specifies."""
    setting = app.conf.get("quorlock_client")
    try:
        client = symbol_by_name(setting)
    except (AttributeError, ImportError) as error:
        raise invalid("quorlock_client", f"cannot be imported: {error}") from error
    if not isinstance(client, Client):
        found = "is not set" if client is None else f"has type {type(client).__name__}"
        raise invalid(
            "quorlock_client",
            f"this Celery setting {found}. Set it to a quorlock.Client or its import path, "
            'as in app.conf.quorlock_client = "tasks:client"',
        )
    return client


def _retention_of(app: Any, client: Client) -> timedelta:
    setting = app.conf.get("quorlock_beat_retention")
    if setting is None:
        return _DEFAULT_RETENTION
    seconds = seconds_of("quorlock_beat_retention", setting)
    try:
        client.schedule("celery-beat", retention=seconds)
    except InvalidArgumentError as error:
        raise invalid("quorlock_beat_retention", error.message) from None
    return timedelta(seconds=seconds)
