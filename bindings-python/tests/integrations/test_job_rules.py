"""Runs the situations of `tests/vectors/jobs.json` on Celery, RQ, arq and Dramatiq."""

from __future__ import annotations

import contextlib
import json
import sqlite3
import subprocess
import sys
import threading
from pathlib import Path
from typing import TYPE_CHECKING, Any
from unittest import mock

import pytest
from polling import wait_until
from queue_drivers import DRIVERS, LOCK, RETENTION, BrokerDown, Declined, Driver, settled
from quorlock import AsyncGuard, Client, Guard, Ticket
from quorlock._operations._base_guard import Holding
from servers import Servers

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

# The queue libraries emit their own deprecation warnings.
pytestmark = pytest.mark.filterwarnings("ignore::DeprecationWarning")

ROWS = json.loads((Path(__file__).parents[3] / "tests/vectors/jobs.json").read_text())["rows"]
WARNINGS = {"expired": "ticket expired before", "prefix": "same nodes and key_prefix"}


@pytest.fixture(scope="module")
def broker() -> Iterator[Servers]:
    with Servers(1) as servers:
        yield servers


@pytest.fixture(scope="module")
def schema() -> str:
    command = [sys.executable, "-m", "quorlock", "schema", "--dialect", "sqlite"]
    return subprocess.check_output(command, text=True)


class Player:
    """Plays the steps of one row. Each method is named after a step."""

    def __init__(
        self, driver: Driver, other: Client, schema: str, log: pytest.LogCaptureFixture
    ) -> None:
        self.driver, self.other, self.schema, self.log = driver, other, schema, log
        self.guards: dict[str, Guard] = {}
        self.tickets: list[Ticket] = []

    def play(self, step: dict[str, Any]) -> None:
        offered = Holding._offered_ticket

        def record(guard: Holding) -> Ticket:
            self.tickets.append(offered(guard))
            return self.tickets[-1]

        name, value = next(iter(step.items()))
        faults: dict[str | None, Callable[[], contextlib.AbstractContextManager[object]]] = {
            None: contextlib.nullcontext,
            "down": self.driver.broker_down,
            "reply lost": self.driver.reply_lost,
            "rejects requeue": self.driver.requeue_rejected,
        }
        with (
            faults[step.get("broker")](),
            mock.patch.object(Holding, "_offered_ticket", record),
        ):
            getattr(self, name)(value, step)

    def held(self) -> list[str]:
        return [name for name in ("account", LOCK) if self.other.mutex(name).locked()]

    def publish(self, kind: str, step: dict[str, Any]) -> None:
        ttl = step["ticket_ttl_ms"] / 1000 if "ticket_ttl_ms" in step else None
        self.driver.delay = step.get("delay_ms", 0) / 1000
        self.driver.has_follow_up = step.get("follow_up", False)
        ttl_max = step["ticket_ttl_max_ms"] / 1000 if "ticket_ttl_max_ms" in step else None
        try:
            is_queued = self.driver.publish(kind, step.get("attempts", 1), ttl, ticket_ttl_max=ttl_max)
            outcome = "queued" if is_queued else "duplicate"
        except BrokerDown:
            outcome = "error"
        assert outcome == step["then"]

    def deliver(self, action: str, step: dict[str, Any]) -> None:
        seen: dict[str, Any] = {"runs": False}

        async def work(guard: Guard | AsyncGuard | None) -> None:
            seen.update(runs=True, holds=self.held(), adopted=guard is not None and guard.is_adopted)
            if action == "fail":
                raise Declined
            if action == "lose":
                await settled(self.driver.client.simulate_loss(step.get("lock", LOCK)))
            elif action == "close":
                await settled(self.driver.client.close())
            elif action == "close_and_return":
                await settled(self.driver.client.close())
                return
            elif action == "fence":
                assert guard is not None
                seen["fenced"] = await self._fence(guard)
            if guard is not None:
                guard.check()

        seen["then"] = self.driver.deliver(work, again="redeliver" in step)
        expected = {
            name: step[name] for name in ("then", "runs", "holds", "adopted", "fenced") if name in step
        }
        assert {name: seen.get(name) for name in expected} == expected

    redeliver = deliver

    def die(self, *_: object) -> None:
        self.driver.die_in_requeue(mock.AsyncMock())

    def forget(self, *_: object) -> None:
        self.driver.forget()

    def forget_record(self, name: str, _: object) -> None:
        assert self.other.once(name, RETENTION).forget()

    def remove(self, *_: object) -> None:
        self.driver.remove()

    def follow_ups(self, count: int, _: object) -> None:
        assert self.driver.follow_ups() == count

    async def _fence(self, guard: Guard | AsyncGuard) -> int:
        with contextlib.closing(sqlite3.connect(":memory:")) as db:
            db.executescript(self.schema)
            with db:
                await settled(guard.fence(db.execute, dialect="sqlite", done="job"))
            assert len(db.execute("SELECT * FROM quorlock_done").fetchall()) == 1
            return len(db.execute("SELECT * FROM quorlock_fences").fetchall())

    def hold(self, name: str, _: object) -> None:
        self.guards[name] = self.other.mutex(name).acquire(wait=0)

    def release(self, name: str, _: object) -> None:
        self.guards.pop(name).release()

    def expire(self, name: str, _: object) -> None:
        wait_until("the lock has expired", lambda: name not in self.held())

    def vanish(self, *_: object) -> None:
        self.other.adopt(self.tickets[-1]).abandon()

    def publish_later(self, name: str, _: object) -> None:
        """Holds the run-once lock until a worker waits for it, and then passes it to a queued job."""
        guard = self.other.once(name, RETENTION).begin()
        assert guard is not None

        def publish() -> None:
            wait_until("a worker waits", lambda: self.other.inspect(name).nodes[0].waiters, 30)
            guard.publish(str)

        self.publisher = threading.Thread(target=publish)
        self.publisher.start()

    def join(self, *_: object) -> None:
        self.publisher.join()

    def give_back(self, *_: object) -> None:
        assert self.driver.wait_for(self.driver.give_back())

    def close(self, *_: object) -> None:
        self.driver.close_client()

    def open(self, *_: object) -> None:
        self.driver.open()

    def configure(self, options: dict[str, Any], _: object) -> None:
        self.driver.options = {**self.driver.options, **options}

    def ticket_ms(self, ttl_ms: int, _: object) -> None:
        assert self.tickets[-1].ttl * 1000 == ttl_ms

    def locked(self, names: list[str], _: object) -> None:
        assert self.held() == names

    def lasts_ms(self, bounds: list[int], _: object) -> None:
        (node,) = self.other.inspect(LOCK).nodes
        assert bounds[0] <= (node.remaining or 0) * 1000 <= bounds[1]

    def warnings(self, kinds: list[str], _: object) -> None:
        lines = [record.getMessage() for record in self.log.records if record.name == "quorlock"]
        assert [kind for line in lines for kind, text in WARNINGS.items() if text in line] == kinds


def play(queue: str, row: dict[str, Any], request: pytest.FixtureRequest) -> None:
    broker, nodes, schema, log = map(request.getfixturevalue, ("broker", "memory", "schema", "caplog"))
    broker.servers[0].command("FLUSHALL")
    driver = DRIVERS[queue](broker.urls[0], nodes, row.get("worker", {}))
    with contextlib.closing(driver), Client(nodes, allow_on_loop=True, node_timeout=5) as other:
        player = Player(driver, other, schema, log)
        for number, step in enumerate(row["steps"], 1):
            # Pytest shows this output only for a failure.
            print("step", number, step)
            player.play(step)


@pytest.mark.parametrize(
    ("queue", "row"),
    [
        pytest.param(queue, row, id=f"{queue}: {row['case']}")
        for row in ROWS
        for queue in DRIVERS
        if queue in row.get("queues", DRIVERS)
    ],
)
def test_situation_has_its_outcome(
    queue: str, row: dict[str, Any], request: pytest.FixtureRequest
) -> None:
    play(queue, row, request)


@pytest.mark.parametrize(("expired", "outcome"), [("skip", "skipped"), ("relock", "completed")])
@pytest.mark.parametrize("queue", DRIVERS)
def test_expired_decides_about_a_job_whose_lock_was_given_back(
    queue: str, expired: str, outcome: str, request: pytest.FixtureRequest
) -> None:
    steps = [
        {"publish": "mutex", "ticket_ttl_ms": 3_600_000, "then": "queued"},
        {"give_back": LOCK},
        {"deliver": "succeed", "then": outcome},
        {"warnings": []},
    ]
    play(queue, {"worker": {"expired": expired}, "steps": steps}, request)


@pytest.mark.parametrize("queue", ["celery", "arq", "dramatiq"])
def test_a_retry_does_not_inherit_the_first_delay(queue: str, request: pytest.FixtureRequest) -> None:
    times = {"ticket_ttl_ms": 3_600_000, "delay_ms": 72_000_000}
    retry = [{"deliver": "fail", "then": "retried"}, {"lasts_ms": [3_630_000, 3_660_000]}]
    steps = [{"publish": "mutex", "attempts": 3, **times, "then": "queued"}, *retry, *retry]
    play(queue, {"steps": steps}, request)


@pytest.mark.parametrize("queue", DRIVERS)
def test_skip_drops_a_job_whose_publisher_saw_an_error(
    queue: str, request: pytest.FixtureRequest
) -> None:
    steps = [
        {"publish": "mutex", "ticket_ttl_ms": 3_600_000, "broker": "reply lost", "then": "error"},
        {"publish": "mutex", "ticket_ttl_ms": 3_600_000, "then": "queued"},
        {"deliver": "succeed", "then": "skipped"},
        {"deliver": "succeed", "then": "completed"},
    ]
    play(queue, {"worker": {"expired": "skip"}, "steps": steps}, request)


@pytest.mark.parametrize("queue", ["rq", "arq", "dramatiq"])
def test_an_explicit_retry_ttl_limits_the_retrys_ticket(
    queue: str, request: pytest.FixtureRequest
) -> None:
    steps = [
        {"publish": "mutex", "attempts": 2, "ticket_ttl_ms": 3_600_000, "then": "queued"},
        {"deliver": "fail", "then": "retried"},
        {"lasts_ms": [570_000, 600_000]},
    ]
    play(queue, {"worker": {"retry_ttl": 600.0}, "steps": steps}, request)


@pytest.mark.parametrize("queue", DRIVERS)
def test_a_job_that_was_closed_while_it_ran_relocks_whatever_expired_specifies(
    queue: str, request: pytest.FixtureRequest
) -> None:
    steps = [
        {"publish": "mutex", "then": "queued"},
        {"deliver": "close", "then": "requeued"},
        {"open": "worker"},
        {"deliver": "succeed", "then": "completed"},
    ]
    play(queue, {"worker": {"expired": "fail"}, "steps": steps}, request)


@pytest.mark.parametrize("key", [{}, {"key": "account"}], ids=["no key", "key"])
@pytest.mark.parametrize("queue", DRIVERS)
def test_a_waiting_job_takes_the_lock_when_it_passes_to_a_queued_copy(
    queue: str, key: dict[str, str], request: pytest.FixtureRequest
) -> None:
    steps = [
        {"publish": "once", "ticket_ttl_ms": 1000, "then": "queued"},
        {"expire": LOCK},
        {"publish_later": LOCK},
        {"deliver": "succeed", "adopted": False, "then": "completed"},
        {"join": "publisher"},
        {"warnings": []},
    ]
    play(queue, {"worker": {"when_held": "wait", **key}, "steps": steps}, request)


def test_arq_releases_a_removed_retry_whose_first_ticket_has_expired(
    request: pytest.FixtureRequest,
) -> None:
    steps = [
        {"publish": "once", "attempts": 2, "ticket_ttl_ms": 1000, "then": "queued"},
        {"expire": LOCK},
        {"deliver": "fail", "then": "retried"},
        {"remove": "retry"},
        {"publish": "once", "then": "queued"},
    ]
    play("arq", {"steps": steps}, request)
