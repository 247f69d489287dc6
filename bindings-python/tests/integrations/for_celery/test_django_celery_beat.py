"""django-celery-beat on several replicas with one SQLite file, set up as in `python-schedulers.md`."""

from __future__ import annotations

import json
import os
import subprocess
import sys
import time
from contextlib import closing
from datetime import UTC, datetime, timedelta
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any

import django
import pytest
import redis
from celery import Celery, beat
from django.core.management import call_command
from django.db import OperationalError, connection
from pages import blocks
from polling import wait_until
from quorlock import Client
from servers import Servers

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

ELECTION = "celery-beat:shop"
MINUTE = timedelta(minutes=1)
SETTINGS = """
INSTALLED_APPS = ["django_celery_beat"]
DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": %r,
    "OPTIONS": {"timeout": 60, "transaction_mode": "IMMEDIATE",
        "init_command": "PRAGMA synchronous=0"}}}
TIME_ZONE = CELERY_TIMEZONE = "Europe/Berlin"
CELERY_RESULT_EXPIRES = None
CELERY_BEAT_MAX_LOOP_INTERVAL = 0.1
"""
APP = """
import os
from celery import Celery
from quorlock import Client

broker, *nodes = os.environ["SERVERS"].split()
client = Client(nodes, ttl=2, node_timeout=0.6)
app = Celery("shop", broker=broker)
app.config_from_object("django.conf:settings", namespace="CELERY")
"""


@pytest.fixture(scope="module")
def project(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A Django project whose database this process also uses."""
    directory = tmp_path_factory.mktemp("django")
    page = "docs/guides/python-schedulers.md"
    (guide,) = [each.code for each in blocks(page) if "CELERY_" in each.code]
    settings = SETTINGS % str(directory / "db.sqlite3") + guide
    (directory / "shop").mkdir()
    (directory / "shop/settings.py").write_text(settings)
    (directory / "shop/celery.py").write_text(APP)
    values: dict[str, Any] = {}
    exec(settings, values)
    django.conf.settings.configure(**{key: value for key, value in values.items() if key.isupper()})
    django.setup()
    call_command("migrate", verbosity=0)
    return directory


@pytest.fixture
def models(project: Path) -> Any:
    from django_celery_beat import models

    models.PeriodicTask.objects.all().delete()
    return models


def add(models: Any, name: str, *, every: timedelta | None = None, **fields: Any) -> Any:
    """Adds an entry that is due once: by default, a crontab that matched 10 minutes ago."""
    now = datetime.now(UTC)
    if every is not None:
        fields["interval"] = models.IntervalSchedule.objects.create(
            every=every // timedelta(microseconds=1), period="microseconds"
        )
    elif "clocked" not in fields:
        fields["crontab"] = models.CrontabSchedule.objects.create(minute=(now - 10 * MINUTE).minute)
    return models.PeriodicTask.objects.create(
        name=name, task=name, last_run_at=now - 40 * MINUTE, **fields
    )


@pytest.mark.long("fleet of schedulers")
def test_real_beats_send_each_firing_once_while_leaders_are_replaced(
    project: Path, models: Any
) -> None:
    add(models, "crontab")
    add(models, "interval", every=30 * MINUTE)
    clocked = models.ClockedSchedule.objects.create(clocked_time=datetime.now(UTC))
    add(models, "clocked", clocked=clocked, one_off=True)
    frequent = add(models, "frequent", every=timedelta(seconds=0.2))
    rows = models.PeriodicTask.objects

    with Servers(4) as servers, redis.Redis.from_url(servers.urls[0]) as broker:

        def sent(task: str) -> list[Any]:
            messages: Any = broker.lrange("celery", 0, -1)
            headers = [json.loads(message)["headers"] for message in reversed(messages)]
            return [each for each in headers if each["task"] == task]

        def senders() -> list[int]:
            """Returns the process that sent each frequent task. Celery's origin is `genPID@HOST`."""
            return [int(each["origin"].split("@")[0][3:]) for each in sent("frequent")]

        def wait_for_sends(count: int) -> None:
            target = len(senders()) + count
            wait_until("beat sends enough tasks", lambda: len(senders()) >= target, 90)

        command = [sys.executable, "-m", "celery", "-A", "shop.celery", "--quiet", "beat"]
        environment = {"DJANGO_SETTINGS_MODULE": "shop.settings", "SERVERS": " ".join(servers.urls)}
        started = [
            subprocess.Popen(command, cwd=project, env=os.environ | environment) for _ in range(3)
        ]
        beats = {each.pid: each for each in started}
        try:
            with Client(servers.urls[1:], node_timeout=5) as client:
                # The standbys must have read the database before the leader changes it.
                wait_until(
                    "two waiters are queued",
                    lambda: any(lock.waiters == 2 for lock in client.locks().locks),
                    90,
                )
            wait_for_sends(3)
            assert len(set(senders())) == 1

            killed = beats.pop(senders()[-1])
            killed.kill()
            killed.wait()
            # This entry becomes due while no beat is the leader.
            add(models, "missed")
            wait_for_sends(3)

            frequent = rows.get(name="frequent")
            frequent.args = '["edited"]'
            frequent.save(update_fields=["args"])
            wait_until(
                "beat sends the edited task", lambda: "edited" in sent("frequent")[-1]["argsrepr"], 60
            )

            stopped = beats.pop(senders()[-1])
            stopped.terminate()
            assert stopped.wait(60) == 0
            wait_for_sends(3)
            assert "edited" in sent("frequent")[-1]["argsrepr"]
            assert list(dict.fromkeys(senders())) == [killed.pid, stopped.pid, *beats]
            assert senders() == sorted(senders(), key=senders().index), "two beats sent concurrently"
        finally:
            for each in started:
                each.kill()
                each.wait()
        assert [len(sent(task)) for task in ("crontab", "interval", "clocked", "missed")] == [1] * 4
        # Each of the three beats can exit between sending a task and saving its count.
        assert 0 <= len(senders()) - rows.get(name="frequent").total_run_count <= 3
    assert not rows.get(name="clocked").enabled


class Beats:
    """Creates schedulers in this process, and records the tasks that they send."""

    def __init__(self, client: Client) -> None:
        self.sent: list[str] = []
        self.app = Celery("shop", broker="memory://", set_as_current=False)
        self.app.conf.update(quorlock_client=client, result_expires=None)
        self.app.send_task = lambda task, *args, **options: self.sent.append(task)
        self.schedulers: list[Any] = []

    def start(self) -> Any:
        from quorlock.integrations.django_celery_beat import DatabaseScheduler

        self.schedulers.append(DatabaseScheduler(self.app))
        return self.schedulers[-1]

    def run_until(self, scheduler: Any, task: str) -> None:
        wait_until("beat sends the task", lambda: (scheduler.tick(), task in self.sent)[1])


@pytest.fixture
def beats(client: Client, project: Path) -> Iterator[Beats]:
    beats = Beats(client)
    yield beats
    for scheduler in beats.schedulers:
        scheduler.close()


def test_only_the_leader_calls_a_wrapper_of_apply_entry(
    beats: Beats, models: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    original, callers = beat.Scheduler.apply_entry, []

    def monitored(scheduler: Any, entry: Any, **options: Any) -> None:
        callers.append(scheduler)
        original(scheduler, entry, **options)

    monkeypatch.setattr(beat.Scheduler, "apply_entry", monitored)
    add(models, "report")
    leader, standby = beats.start(), beats.start()
    beats.run_until(leader, "report")
    standby.tick()
    assert callers == [leader]


def test_closed_leader_resigns(beats: Beats, models: Any, client: Client) -> None:
    add(models, "report")
    scheduler = beats.start()
    beats.run_until(scheduler, "report")
    assert client.mutex(ELECTION).try_acquire() is None
    election = scheduler._election
    scheduler.close()
    assert not election.is_leader


@pytest.mark.parametrize("statement", ["SELECT", "UPDATE"])
def test_signal_during_a_query_stops_beat(beats: Beats, models: Any, statement: str) -> None:
    add(models, "report")
    scheduler = beats.start()
    elections: list[Any] = []

    def interrupt_once(execute: Any, sql: str, *args: Any) -> Any:
        if sql.startswith(statement) and not elections:
            elections.append(scheduler._election)
            # Django closes a query's cursor after any exception. Celery's SIGTERM handler is inside.
            with closing(connection.cursor()):
                scheduler.close()
                raise SystemExit
        return execute(sql, *args)

    with connection.execute_wrapper(interrupt_once), pytest.raises(SystemExit):
        wait_until("beat runs the query", lambda: (scheduler.tick(), elections)[1])
    assert not elections[0].is_leader
    assert models.PeriodicTask.objects.get().total_run_count == len(beats.sent)


def test_beat_that_loses_leadership_while_it_connects_does_not_send(
    beats: Beats, models: Any, client: Client
) -> None:
    add(models, "report")
    scheduler = beats.start()
    connect = scheduler._ensure_connected

    def lose_and_connect() -> Any:
        client.simulate_loss(ELECTION)
        wait_until("the leadership term is over", lambda: not scheduler._term.is_held)
        return connect()

    scheduler._ensure_connected = lose_and_connect
    wait_until(
        "beat creates its producer", lambda: (scheduler.tick(), "producer" in vars(scheduler))[1]
    )
    scheduler.sync()
    assert (beats.sent, models.PeriodicTask.objects.get().total_run_count) == ([], 0)
    beats.run_until(scheduler, "report")


def test_failed_send_is_retried_and_does_not_block_other_entries(
    beats: Beats, models: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    add(models, "rejected")
    send, attempts = beats.app.send_task, []

    def send_or_fail(task: str, *args: Any, **options: Any) -> None:
        attempts.append(task)
        if attempts == ["rejected"]:
            raise ConnectionError("the broker is unreachable")
        send(task)

    now = time.monotonic()
    clock = SimpleNamespace(monotonic=lambda: now)
    monkeypatch.setattr("quorlock.integrations.django_celery_beat.time", clock)
    beats.app.send_task = send_or_fail
    scheduler = beats.start()
    wait_until("beat makes an attempt", lambda: (scheduler.tick(), attempts)[1])
    add(models, "other")
    beats.run_until(scheduler, "other")
    assert attempts == ["rejected", "other"]
    assert models.PeriodicTask.objects.get(name="rejected").total_run_count == 0
    now += 5
    beats.run_until(scheduler, "rejected")
    assert models.PeriodicTask.objects.get(name="rejected").total_run_count == 1


@pytest.mark.parametrize("statement", ["SELECT", "UPDATE"])
def test_database_error_neither_stops_beat_nor_repeats_a_task(
    beats: Beats, models: Any, statement: str, caplog: pytest.LogCaptureFixture
) -> None:
    add(models, "report")
    scheduler = beats.start()

    def fail(execute: Any, sql: str, *args: Any) -> Any:
        if sql.startswith(statement):
            raise OperationalError("the database is unreachable")
        return execute(sql, *args)

    with connection.execute_wrapper(fail):
        wait_until(
            "the failure is logged",
            lambda: (scheduler.tick(), "the database is unreachable" in caplog.text)[1],
        )
    beats.run_until(scheduler, "report")
    add(models, "other")
    beats.run_until(scheduler, "other")
    scheduler.tick()
    assert beats.sent == ["report", "other"]
    assert models.PeriodicTask.objects.get(name="report").total_run_count == 1


def test_beat_without_a_quorum_logs_once_and_sends_nothing(
    models: Any, caplog: pytest.LogCaptureFixture
) -> None:
    add(models, "report")
    with Servers(1) as servers, Client(servers.urls, ttl=1) as client:
        servers.servers[0].kill()
        beats = Beats(client)
        scheduler = beats.start()
        wait_until(
            "the failure is logged",
            lambda: (scheduler.tick(), "beat cannot be elected" in caplog.text)[1],
            60,
        )
        scheduler.tick()
        scheduler.close()
    assert (beats.sent, caplog.text.count("beat cannot be elected")) == ([], 1)
