"""A django-celery-beat scheduler for several replicas. See `docs/guides/python-schedulers.md`.

This module imports django-celery-beat's models, so Django must be set up first. `celery beat` does that
before it loads the scheduler.
"""

# pyright: basic
# Celery, Django and django-celery-beat have incomplete type information.

import math
import time
from typing import Any

from celery.beat import SchedulingError
from django.db import DatabaseError, InterfaceError
from django_celery_beat import schedulers

from quorlock._arguments._mistakes import warn_of_old_version
from quorlock._runtime._events import logger
from quorlock.election import Election
from quorlock.errors import LockTimeoutError, excerpt
from quorlock.guard import Guard
from quorlock.integrations.celery._beat import client_of
from quorlock.integrations.celery._entries import send_entry

__all__ = ["DatabaseScheduler"]

warn_of_old_version("django-celery-beat", "2.9")

# How often a standby checks whether it has been elected. The check does no I/O.
_POLL_SECONDS = 0.25
# The delay after an error of the broker or the database.
_RETRY_SECONDS = 5.0


class DatabaseScheduler(schedulers.DatabaseScheduler):  # type: ignore[misc]
    """A django-celery-beat scheduler that sends tasks only while its beat is the elected leader.

    Start every beat with `--scheduler quorlock.integrations.django_celery_beat:DatabaseScheduler`, and
    set the Celery setting `quorlock_client` to a `Client` or its import path. The leader saves
    `last_run_at` after each task that it sends. A new leader continues from those times.

    Raises:
        InvalidArgumentError: `quorlock_client` is missing or invalid.
    """

    def __init__(self, app: Any, *args: Any, **kwargs: Any) -> None:
        self._client = client_of(app)
        self._election: Election | None = None
        self._term: Guard | None = None
        self._trouble: str | None = None
        # The rows whose task was sent, but whose `last_run_at` is not in the database yet.
        self._unsaved: dict[str, Any] = {}
        # The monotonic time of the next attempt for each entry whose task could not be sent.
        self._retry_at: dict[str, float] = {}
        self._reload_at = math.inf
        self._is_ticking = self._must_close = False
        super().__init__(app, *args, **kwargs)

    def tick(self, *args: Any, **kwargs: Any) -> float:
        """Runs one iteration of beat if this beat is the leader. Returns the seconds to sleep."""
        if not self._is_leader():
            return _POLL_SECONDS
        try:
            self._is_ticking = True
            delay = super().tick(*args, **kwargs) or 0.0
        except _LeadershipEnded:
            return 0.0
        except (DatabaseError, InterfaceError) as error:
            self._reload_at = -math.inf
            logger.error(
                "beat could not read its entries, and retries in %gs: %s", _RETRY_SECONDS, error
            )
            return _RETRY_SECONDS
        finally:
            self._is_ticking = False
            if self._must_close:
                self.close()
        return float(max(0.0, min(delay, self._reload_at - time.monotonic())))

    def schedule_changed(self) -> bool:
        """Returns whether the entries must be read from the database again."""
        return super().schedule_changed() or time.monotonic() >= self._reload_at

    def all_as_schedule(self) -> dict[str, Any]:
        """Reads the entries from the database, except those that wait for a retry."""
        entries = super().all_as_schedule()
        now = time.monotonic()
        self._retry_at = {name: at for name, at in self._retry_at.items() if at > now}
        self._reload_at = min(self._retry_at.values(), default=math.inf)
        return {name: entry for name, entry in entries.items() if name not in self._retry_at}

    def populate_heap(self, *args: Any, **kwargs: Any) -> None:
        """Plans the next firing of each entry."""
        # Sending a task updates the entry's row, but not the entry itself.
        entries: Any = self.schedule
        for entry in entries.values():
            entry.last_run_at = entry.model.last_run_at
        super().populate_heap(*args, **kwargs)

    def reserve(self, entry: Any) -> Any:
        """Returns the entry for the next firing. `apply_entry` saves it after the task is sent."""
        return next(entry)

    def apply_entry(self, entry: Any, producer: Any = None) -> None:
        """Sends the entry's task, and saves the time. Raises if this beat is no longer the leader."""
        # Beat has just connected to the broker, which can take longer than the lease.
        if self._term is None or not self._term.is_held:
            raise _LeadershipEnded
        try:
            send_entry(self, super().apply_entry, entry, producer)
        except SchedulingError as error:
            # The entry is still due in the database.
            self._retry_at[entry.name] = time.monotonic() + _RETRY_SECONDS
            self._reload_at = -math.inf
            logger.error(
                "beat could not send %r, and retries in %gs: %s",
                excerpt(entry.name),
                _RETRY_SECONDS,
                error,
            )
        else:
            self._unsaved[entry.name] = entry.model
            self.sync()

    def sync(self) -> None:
        """Saves the time and count of each sent task."""
        super().sync()
        for name, row in list(self._unsaved.items()):
            # `save()` writes all columns, and could undo an edit. Another leader may have a later time.
            rows = self.Model.objects.filter(pk=row.pk, enabled=True)
            try:
                rows.exclude(last_run_at__gt=row.last_run_at).update(
                    last_run_at=row.last_run_at, total_run_count=row.total_run_count
                )
            except (DatabaseError, InterfaceError) as error:
                logger.error("beat sent %r, but then failed to record it: %s", name, error)
                return
            self._unsaved.pop(name, None)

    def close(self) -> None:
        """Saves the last run times, and resigns, so that another beat takes over immediately."""
        # Celery's signal handler calls this method, and then raises `SystemExit`. Closing the database
        # during a query would replace that exception with a database error, so `tick` closes it later.
        self._must_close = self._is_ticking
        if self._must_close:
            return
        try:
            super().close()
        finally:
            election, self._election, self._term = self._election, None, None
            if election is not None:
                election.resign()

    def _is_leader(self) -> bool:
        """Returns whether this beat is the leader. Joins the election on the first call."""
        if self._term is not None:
            if self._term.is_held:
                return True
            self._term = None
            logger.warning("beat is no longer the leader, and sends no tasks until it is elected again")
        if self._election is None:
            # Not in the constructor: Celery also creates a scheduler only to print its banner.
            self._election = self._client.elect(f"celery-beat:{self.app.main or ''}")
        if not self._election.is_leader:
            error = self._election.trouble
            if error is not None and error.code != self._trouble:
                logger.error("beat cannot be elected, and keeps trying: %s", error)
            self._trouble = None if error is None else error.code
            return False
        try:
            self._term = self._election.wait_until_leader(wait=_POLL_SECONDS)
        except LockTimeoutError:
            return False
        # Other leaders may have sent tasks since this beat read the database.
        self._reload_at = -math.inf
        logger.info("beat is now the leader of %r", self._election.name)
        return True


class _LeadershipEnded(Exception):
    """Ends a tick whose beat is no longer the leader. The next leadership term reloads the entries."""
