"""The Celery beat schedulers, driven tick by tick with a simulated clock."""

from __future__ import annotations

import sys
from datetime import UTC, datetime, timedelta
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any
from zoneinfo import ZoneInfo

import pytest
from celery import Celery, beat
from celery.schedules import BaseSchedule, crontab, schedule, solar
from polling import wait_until
from quorlock import Client, Guard, InvalidArgumentError
from quorlock.integrations.celery import PersistentScheduler, Scheduler
from quorlock.integrations.celery._due import aligned, due_of
from servers import Servers

if TYPE_CHECKING:
    from pathlib import Path

MINUTE, HOUR, DAY = timedelta(minutes=1), timedelta(hours=1), timedelta(days=1)
LOCK = "celery-beat:shop:report"


class Fleet:
    """Creates beats that share a clock, and records the tasks that they send."""

    def __init__(self, client: Client | None, now: datetime, zone: str = "UTC") -> None:
        self.now = now
        self.sent: list[datetime] = []
        self.failures = 0
        self.app = Celery("shop", broker="memory://", set_as_current=False)
        self.app.conf.update(quorlock_client=client, timezone=zone, result_expires=None)
        self.app.now = lambda: self.now.astimezone(ZoneInfo(zone))
        self.app.send_task = self._send

    def _send(self, *args: Any, **options: Any) -> None:
        if self.failures:
            self.failures -= 1
            raise ConnectionError("the broker is unreachable")
        self.sent.append(self.now)

    def beat(self, when: Any, kind: Any = Scheduler, **options: Any) -> Any:
        self.app.conf.beat_schedule = {"report": {"task": "report", "schedule": when}}
        scheduler = kind(self.app, **options)
        scheduler.tick()
        return scheduler

    def advance(self, step: timedelta, *beats: Any) -> None:
        self.now += step
        for each in beats:
            each.tick()

    def due(self, when: Any, last_run_at: datetime) -> datetime:
        return due_of(beat.ScheduleEntry("report", "", last_run_at, 0, when, app=self.app), self.now)


@pytest.fixture
def fleet(client: Client) -> Fleet:
    """A fleet whose clock starts one second after a full hour, five hours ago."""
    hour = datetime.now(UTC).replace(minute=0, second=1, microsecond=0)
    return Fleet(client, hour - 5 * HOUR)


def utc(text: str) -> datetime:
    return datetime.fromisoformat(text).replace(tzinfo=UTC)


@pytest.mark.parametrize("when", [crontab(minute="*/10"), 600], ids=["crontab", "interval"])
def test_beats_with_different_start_times_send_each_firing_once(fleet: Fleet, when: Any) -> None:
    beats = [fleet.beat(when)]
    for minute in range(59):
        fleet.advance(MINUTE, *beats)
        if minute in (2, 6):
            beats.append(fleet.beat(when))
    assert [sent.minute for sent in fleet.sent] == [10, 20, 30, 40, 50]


def test_late_ticks_do_not_shift_an_interval(fleet: Fleet) -> None:
    fleet.advance(7 * MINUTE)
    scheduler = fleet.beat(600)
    for _ in range(8):
        fleet.advance(6 * MINUTE, scheduler)
    assert [sent.minute for sent in fleet.sent] == [13, 25, 31, 43, 55]


@pytest.mark.parametrize("has_peer", [False, True])
def test_restarted_beat_catches_up_with_the_latest_firing(
    fleet: Fleet, tmp_path: Path, has_peer: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    # An entry that was loaded from the file uses the clock of the current application.
    monkeypatch.setattr("celery._state._tls.current_app", fleet.app)
    options = {"kind": PersistentScheduler, "schedule_filename": str(tmp_path / "beat")}
    fleet.beat(crontab(minute=0), **options).close()
    peers = [fleet.beat(crontab(minute=0))] if has_peer else []
    for _ in range(3):
        fleet.advance(HOUR, *peers)
    fleet.advance(20 * MINUTE)
    fleet.beat(crontab(minute=0), **options).close()
    assert [sent.minute for sent in fleet.sent] == ([0, 0, 0] if has_peer else [20])
    assert fleet.app.conf.quorlock_client.schedule(LOCK).is_done(fleet.now.replace(minute=0, second=0))


@pytest.mark.parametrize("fails", ["never", "before the send", "after the send"])
def test_only_the_sender_calls_a_wrapper_of_apply_entry(
    fleet: Fleet, fails: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    original, callers = beat.Scheduler.apply_entry, []

    def monitored(*args: Any, **options: Any) -> None:
        # Sentry's wrapper accepts exactly two positional arguments.
        scheduler, _ = args
        callers.append(scheduler)
        if fails == "before the send" and len(callers) == 1:
            raise OSError
        original(*args, **options)
        if fails == "after the send":
            raise OSError

    monkeypatch.setattr(beat.Scheduler, "apply_entry", monitored)
    beats = [fleet.beat(crontab(minute=0)) for _ in range(3)]
    fleet.advance(HOUR, *beats)
    assert (len(fleet.sent), callers) == (1, beats[: 2 if fails == "before the send" else 1])


def test_failed_send_of_a_subclass_is_not_a_run(fleet: Fleet) -> None:
    class Rejecting(Scheduler):
        def apply_async(self, *args: Any, **options: Any) -> None:
            raise beat.SchedulingError("rejected")

    fleet.advance(HOUR, fleet.beat(crontab(minute=0), Rejecting), fleet.beat(crontab(minute=0)))
    assert len(fleet.sent) == 1


@pytest.mark.parametrize("sender", [0, 1], ids=["same-beat", "other-beat"])
def test_failed_send_is_not_a_run(fleet: Fleet, sender: int) -> None:
    beats = [fleet.beat(crontab(minute=0)) for _ in range(2)]
    fleet.failures = 1
    fleet.advance(HOUR, beats[0])
    assert (fleet.failures, fleet.sent) == (0, [])
    wait_until("beat sends the task", lambda: (beats[sender].tick(), fleet.sent)[1])
    wait_until("every beat is idle", lambda: min(each.tick() for each in beats) > 60)
    assert len(fleet.sent) == 1


def test_send_that_fails_after_hold_max_is_retried(fleet: Fleet) -> None:
    with Client(["memory://slow-broker"], ttl=0.5, hold_max=1) as client:

        def block(*args: Any, **options: Any) -> None:
            wait_until("the lock is lost", lambda: client.stats().lost > 0)
            raise ConnectionError("the broker is unreachable")

        fleet.app.conf.quorlock_client = client
        scheduler = fleet.beat(crontab(minute=0))
        fleet.app.send_task = block
        fleet.advance(HOUR, scheduler)
        fleet.app.send_task = fleet._send
        wait_until("beat is idle", lambda: scheduler.tick() > 60)
    assert len(fleet.sent) == 1


@pytest.mark.parametrize("when", [crontab(minute=0), 3600], ids=["crontab", "interval"])
def test_new_beat_sends_a_firing_that_a_stopped_beat_began(fleet: Fleet, when: Any) -> None:
    stopped = fleet.beat(when)
    fleet.failures = 1
    fleet.advance(HOUR, stopped)
    assert (fleet.failures, fleet.sent) == (0, [])
    fleet.advance(MINUTE)
    for _ in range(2):
        started = fleet.beat(when)
        wait_until("beat is idle", lambda started=started: started.tick() > 60)
        assert len(fleet.sent) == 1


@pytest.mark.parametrize("is_contended", [False, True])
def test_firing_whose_lock_was_lost_after_the_send_is_not_sent_again(
    fleet: Fleet, client: Client, is_contended: bool
) -> None:
    guards: list[Guard] = []

    def send_and_lose(*args: Any, **options: Any) -> None:
        fleet.sent.append(fleet.now)
        assert client.simulate_loss(LOCK) == 1
        if is_contended:
            guards.append(client.mutex(LOCK).acquire(wait=30))

    scheduler = fleet.beat(crontab(minute=0))
    fleet.app.send_task = send_and_lose
    fleet.advance(HOUR, scheduler)
    fleet.app.send_task = fleet._send
    for guard in guards:
        guard.release()
    wait_until("beat is idle", lambda: scheduler.tick() > 60)
    started = fleet.beat(crontab(minute=0))
    wait_until("beat is idle", lambda: started.tick() > 60)
    assert len(fleet.sent) == 1


def test_beat_that_starts_during_an_outage_resumes_afterwards(
    fleet: Fleet, client: Client, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    stopped = fleet.beat(crontab(minute=0))
    fleet.failures = 1
    fleet.advance(HOUR, stopped)
    with Servers(1) as servers, Client(servers.urls) as unreachable:
        servers.servers[0].kill()
        fleet.app.conf.quorlock_client = unreachable
        started = fleet.beat(crontab(minute=0))
    assert "could not check for unsent firings of 'report'" in caplog.text
    monkeypatch.setattr(started, "_client", client)
    wait_until("beat is idle", lambda: started.tick() > 60)
    assert len(fleet.sent) == 1


def test_stopped_schedules_do_not_count_as_sent(fleet: Fleet, client: Client) -> None:
    scheduler = fleet.beat(crontab(minute=0))
    client.stop_schedules()
    fleet.advance(HOUR, scheduler)
    assert fleet.sent == []
    assert len(scheduler._backlogs["report"].firings) == 1


def test_held_lock_does_not_block_the_loop(fleet: Fleet, client: Client) -> None:
    scheduler = fleet.beat(crontab(minute=0))
    with client.mutex(LOCK):
        for _ in range(2):
            fleet.advance(HOUR, scheduler)
        assert scheduler.tick() <= 0.25
        assert fleet.sent == []
    wait_until("beat is idle", lambda: scheduler.tick() > 60)
    assert len(fleet.sent) == 2


def test_every_firing_is_sent_after_a_long_outage(
    fleet: Fleet, client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    scheduler = fleet.beat(crontab(minute=0))
    clock = SimpleNamespace(monotonic=lambda: fleet.now.timestamp())
    monkeypatch.setattr("quorlock.integrations.celery._beat.time", clock)
    with client.mutex(LOCK):
        for _ in range(3):
            fleet.advance(HOUR, scheduler)
    fleet.advance(MINUTE)
    wait_until("beat is idle", lambda: scheduler.tick() > 60)
    assert len(fleet.sent) == 3


@pytest.mark.parametrize("when", [crontab(minute=0), 3600], ids=["crontab", "interval"])
def test_unsent_firings_are_sent_once_after_a_restart(
    fleet: Fleet, client: Client, tmp_path: Path, when: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("celery._state._tls.current_app", fleet.app)
    options = {"kind": PersistentScheduler, "schedule_filename": str(tmp_path / "beat")}
    scheduler = fleet.beat(when, **options)
    with client.mutex(LOCK):
        for _ in range(2):
            fleet.advance(HOUR, scheduler)
        # After SIGTERM, Celery closes the scheduler twice.
        scheduler.close()
        scheduler.close()
    assert fleet.sent == []
    for _ in range(2):
        restarted = fleet.beat(when, **options)
        wait_until("beat is idle", lambda restarted=restarted: restarted.tick() > 60)
        restarted.close()
        assert len(fleet.sent) == 2


def test_firing_survives_a_stop_while_beat_connects_to_the_broker(
    fleet: Fleet, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("celery._state._tls.current_app", fleet.app)
    options = {"kind": PersistentScheduler, "schedule_filename": str(tmp_path / "beat")}
    scheduler = fleet.beat(crontab(minute=0), **options)
    scheduler._ensure_connected = sys.exit
    with pytest.raises(SystemExit):
        fleet.advance(HOUR, scheduler)
    scheduler.close()
    fleet.beat(crontab(minute=0), **options).close()
    assert len(fleet.sent) == 1


def test_firing_older_than_the_retention_is_skipped(
    fleet: Fleet, caplog: pytest.LogCaptureFixture
) -> None:
    fleet.app.conf.quorlock_beat_retention = HOUR
    fleet.advance(HOUR, fleet.beat(crontab(minute=0)))
    assert fleet.sent == []
    assert "older than quorlock_beat_retention" in caplog.text


def test_django_settings_can_name_the_client(client: Client, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("servers.client", client, raising=False)
    app = Celery(set_as_current=False)
    app.config_from_object({"CELERY_QUORLOCK_CLIENT": "servers:client"}, namespace="CELERY")
    assert Scheduler(app)._client is client


def test_interval_longer_than_the_retention_is_sent(fleet: Fleet) -> None:
    fleet.now -= 30 * DAY
    fleet.advance(30 * DAY, fleet.beat(30 * DAY), fleet.beat(30 * DAY))
    assert len(fleet.sent) == 1


@pytest.mark.parametrize(
    ("settings", "when", "field"),
    [
        ({"quorlock_client": None}, 1, "quorlock_client"),
        ({"quorlock_client": "time:sleep"}, 1, "quorlock_client"),
        ({"quorlock_beat_retention": 0}, 1, "quorlock_beat_retention"),
        ({}, BaseSchedule(), "beat_schedule"),
        ({}, 0, "beat_schedule"),
        ({}, 101 * DAY, "beat_schedule"),
    ],
)
def test_invalid_setting_is_rejected_at_startup(
    fleet: Fleet, settings: dict[str, Any], when: Any, field: str
) -> None:
    fleet.app.conf.update(settings)
    with pytest.raises(InvalidArgumentError) as raised:
        fleet.beat(when)
    assert raised.value.field == field


@pytest.mark.parametrize("zone", ["Europe/Berlin", "Europe/London"])
@pytest.mark.parametrize("start", ["2026-03-28 21:00:01", "2026-10-24 21:00:01"])
@pytest.mark.parametrize(
    "when",
    [
        lambda: crontab(minute=30, hour=2),
        lambda: crontab(minute=30, hour="0,1"),
        lambda: crontab(minute="0,30"),
        lambda: schedule(HOUR),
        lambda: schedule(HOUR, relative=True),
        lambda: schedule(2 * HOUR, relative=True),
        lambda: schedule(DAY, relative=True),
    ],
)
def test_clock_change_neither_merges_nor_adds_firings(zone: str, start: str, when: Any) -> None:
    """Compares beats that start at every half hour with one beat that runs without interruption."""
    fleet = Fleet(None, utc(start), zone)
    entries: list[Any] = []
    of_first: list[datetime] = []
    of_all: set[datetime] = set()
    for step in range(60):
        if step < 12:
            entries.append(beat.ScheduleEntry("report", "", schedule=when(), app=fleet.app))
        fleet.now += 30 * MINUTE
        for index, entry in enumerate(entries):
            entry.last_run_at = aligned(entry.schedule, entry.last_run_at)
            if entry.is_due().is_due:
                due = due_of(entry, fleet.now)
                # Celery 5.4 fires a skipped 02:30 at 03:00. Its due time is 03:30 in every version.
                local = fleet.app.now()
                has_jumped = (
                    local.utcoffset() > (fleet.now - MINUTE).astimezone(local.tzinfo).utcoffset()
                )
                assert due <= fleet.now or (
                    has_jumped and due == fleet.now.replace(minute=30, second=0)
                )
                of_all.add(due)
                if index == 0:
                    of_first.append(due)
                entries[index] = next(entry)
    assert of_first
    assert of_first == sorted(of_all)


def test_crontab_catch_up_after_years_finds_the_latest_time() -> None:
    fleet = Fleet(None, utc("2026-06-10 12:34:56"))
    assert fleet.due(crontab(), fleet.now - 3000 * DAY) == utc("2026-06-10 12:34")
    assert fleet.due(crontab("0,1,2"), fleet.now - DAY) == utc("2026-06-10 12:02")
    assert fleet.due(crontab(0, 3, day_of_month=1), fleet.now - 3000 * DAY) == utc("2026-06-01 03:00")


class SimulatedSunrise(solar):  # type: ignore[misc]
    """Is due at about 02:44 UTC. As with ephem, the exact time depends on the start of the search."""

    def __init__(self, event: str, lat: float, lon: float) -> None:
        BaseSchedule.__init__(self)
        self.event, self.lat, self.lon = event, lat, lon

    def remaining_estimate(self, last_run_at: datetime) -> Any:
        first = utc("2026-01-01 02:44")
        sunrise = first + ((last_run_at - first) // DAY + 1) * DAY
        return sunrise + (sunrise - last_run_at) / 20_000 - self.now()


def test_solar_firing_does_not_depend_on_the_beat() -> None:
    fleet = Fleet(None, utc("2026-06-10 03:00"), "Europe/Berlin")
    dues = set()
    for hours in range(1, 100, 7):
        fleet.now += timedelta(minutes=17, microseconds=1234)
        sunrise = SimulatedSunrise("sunrise", 52.5, 13.4)
        dues.add(fleet.due(sunrise, utc("2026-06-10 02:00") - hours * HOUR))
    (due,) = dues
    assert abs(due - utc("2026-06-10 02:44")) < 3 * MINUTE


@pytest.mark.parametrize(
    "zone", ["Europe/Berlin", "America/New_York", "Asia/Kolkata", "Pacific/Auckland"]
)
@pytest.mark.parametrize("day", ["2026-03-08", "2026-03-29", "2026-10-25", "2026-11-01"])
@pytest.mark.parametrize("days", [1, 7, 28], ids=["daily", "weekly", "monthly"])
def test_crontab_is_due_at_its_local_time(zone: str, day: str, days: int) -> None:
    planned = datetime.fromisoformat(f"{day} 09:00").replace(tzinfo=ZoneInfo(zone))
    when = crontab(
        0, 9, day_of_week="sun" if days == 7 else "*", day_of_month=planned.day if days == 28 else "*"
    )
    fleet = Fleet(None, planned + MINUTE / 60, zone)
    for since in (MINUTE, 8 * HOUR, days * DAY):
        assert fleet.due(when, planned - since) == planned


def test_crontab_catch_up_after_midnight_finds_the_latest_time() -> None:
    fleet = Fleet(None, utc("2026-06-10 00:10"))
    assert fleet.due(crontab("0,30", 23), fleet.now - DAY) == utc("2026-06-09 23:30")


@pytest.mark.parametrize("start", ["2026-03-28 22:00", "2026-10-24 22:00"])
@pytest.mark.parametrize("relative", [False, True])
def test_interval_keeps_its_length_during_a_clock_change(start: str, relative: bool) -> None:
    fleet = Fleet(None, utc(start), "Europe/Berlin")
    when = schedule(2 * HOUR, relative=relative, app=fleet.app)
    for _ in range(4):
        last_run = aligned(when, fleet.now)
        fleet.now += 2 * HOUR - MINUTE
        assert not when.is_due(last_run).is_due
        fleet.now += MINUTE
        assert when.is_due(last_run).is_due


def test_firing_that_celery_starts_before_its_due_time_is_sent_once(fleet: Fleet) -> None:
    fleet.now += 5 * HOUR
    fleet.advance(HOUR, fleet.beat(crontab(minute=0)), fleet.beat(crontab(minute=0)))
    assert len(fleet.sent) == 1
