"""Plays the situations of `tests/vectors/jobs.json` on Celery, RQ, arq and Dramatiq."""

from __future__ import annotations

import contextlib
import functools
import json
import re
import sqlite3
import subprocess
import sys
import threading
from concurrent.futures import Future
from pathlib import Path
from typing import TYPE_CHECKING, Any
from unittest import mock

import redis
from polling import wait_until
from queue_drivers import DRIVERS, LOCK, RETENTION, BrokerDown, Declined, Driver, settled
from quorlock import (
    AsyncGuard,
    Client,
    ClientClosedError,
    Guard,
    LockContendedError,
    QuorumUnavailableError,
    Ticket,
)
from quorlock._operations._base_guard import Holding
from quorlock.integrations._rules._rates import RateLine

if TYPE_CHECKING:
    from collections.abc import Callable, Generator, Iterator

    import pytest

VECTORS = Path(__file__).parents[3] / "tests/vectors"
WARNINGS = {"expired": "ticket expired before", "prefix": "same nodes and key_prefix"}


@functools.cache
def schema() -> str:
    command = [sys.executable, "-m", "quorlock", "schema", "--dialect", "sqlite"]
    return subprocess.check_output(command, text=True)


def failed_work() -> Future[None]:
    future: Future[None] = Future()
    future.set_exception(RuntimeError("the upload failed"))
    return future


def use_before(guard: Any, use: str | None) -> None:
    """Does what a step's `uses` specifies for the time before the action."""
    members = {"token": "fencing_token", "remaining": "remaining", "subscription": "lost"}
    if use == "early_check":
        guard.check()
    elif use in members:
        getattr(guard, members[use])


class Player:
    """Plays the steps of one row. Each method is named after a step."""

    def __init__(self, driver: Driver, other: Client, request: pytest.FixtureRequest) -> None:
        self.driver, self.other, self.fixture = driver, other, request.getfixturevalue
        self.log: pytest.LogCaptureFixture = self.fixture("caplog")
        self.guards: dict[str, Guard] = {}
        self.tickets: list[Ticket] = []
        self.rate_name = "api"
        if "rate_ms" in driver.options:
            driver.options = {**driver.options, "rate": lambda *_: self._rate(driver.client)}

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
            mock.patch("queue_drivers.LOCK", step.get("name", LOCK)),
            self._watching_rate(step),
        ):
            getattr(self, name)(value, step)

    def _rate(self, client: Any) -> Any:
        return client.rate(self.rate_name, 1, per=self.driver.options["rate_ms"] / 1000)

    @contextlib.contextmanager
    def _watching_rate(self, step: dict[str, Any]) -> Generator[None]:
        """Applies a step's `rate`, and checks its `group`."""
        event, ask, groups = step.get("rate"), RateLine.ask, set[str]()

        async def watched(line: RateLine, *, counts: bool) -> None:
            groups.add(line.group)
            if counts and event == "overtaken":
                # Under the job's own ID, the start is granted without a wait.
                begin = self.other._native.rate_for_job
                assert not self._rate(self.other)._run(begin, line.job_id, line.group, True)
            elif counts and event == "loses lock":
                await settled(self.driver.client.simulate_loss(LOCK))
            elif event == "down" or (counts and event == "down at count"):
                line.rate._run = mock.Mock(side_effect=QuorumUnavailableError("down"))  # type: ignore[method-assign]
            await ask(line, counts=counts)

        missing = mock.patch.dict(self.driver.options, rate=lambda *_: None)
        with (
            mock.patch.object(RateLine, "ask", watched),
            missing if event == "missing" else contextlib.nullcontext(),
        ):
            yield
        if "group" in step:
            (group,) = groups
            # The priority comes first, and a task's name can include its module.
            assert re.search(f"[:.]{step['group']}$", group)

    def take_start(self, is_granted: bool, _: object) -> None:
        try:
            self._rate(self.other).acquire(wait=0)
        except LockContendedError:
            assert not is_granted
        else:
            assert is_granted

    def next_period(self, *_: object) -> None:
        self.rate_name += "+"

    def pause_ms(self, duration_ms: int, _: object) -> None:
        assert self._rate(self.other).pause(duration_ms / 1000)

    def waiting(self, count: int, _: object) -> None:
        with redis.Redis.from_url(self.driver.nodes[0]) as node:
            pattern = f"*{self.rate_name}*-line"
            # A job leaves the line without waiting for a reply.
            wait_until(f"{count} jobs wait", lambda: sum(map(node.zcard, node.keys(pattern))) == count)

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

        async def work(guard: Guard | AsyncGuard | None) -> object:
            seen.update(runs=True, holds=self.held(), adopted=guard is not None and guard.is_adopted)
            if action == "fail":
                raise Declined
            if action == "return_failed_work":
                return failed_work()
            use_before(guard, step.get("uses"))
            if action.startswith("lose"):
                await settled(self.driver.client.simulate_loss(step.get("lock", LOCK)))
            elif action.startswith("close"):
                await settled(self.driver.client.close(0))
            elif action == "keep_failed_work":
                assert guard is not None
                guard.keep_until(failed_work())
            elif action == "begin_closing":
                assert not await settled(self.driver.client.close(600))
                nested: Any = await settled(self.driver.client.mutex("receipt").acquire())
                await settled(nested.release())
            elif action == "fence":
                assert guard is not None
                seen["fenced"] = await self._fence(guard)
            if step.get("uses") == "is_held":
                assert guard is not None
                seen["is_held"] = guard.is_held
            elif step.get("uses") == "closed_client":
                with contextlib.suppress(ClientClosedError):
                    await settled(self.driver.client.mutex("receipt").acquire())
            if guard is not None and not action.endswith("_and_return"):
                guard.check()
            return None

        seen["then"] = self.driver.deliver(work, again="redeliver" in step)
        assert not seen.get("is_held")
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
            db.executescript(schema())
            with db:
                await settled(guard.fence(db.execute, dialect="sqlite", done="job"))
            assert len(db.execute("SELECT * FROM quorlock_done").fetchall()) == 1
            return len(db.execute("SELECT * FROM quorlock_fences").fetchall())

    def hold(self, name: str, _: object) -> None:
        self.guards[name] = self.other.mutex(name).acquire(wait=0)

    def release(self, name: str, _: object) -> None:
        self.guards.pop(name).release()

    def expire(self, name: str, _: object) -> None:
        _broker, node = self.fixture("broker_and_node").servers
        skipped_ms = node.command("EVAL", (VECTORS / "jobs-expire.lua").read_text(), "1", name)
        self.fixture("clock").sleep(int(skipped_ms[1:]) / 1000)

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

    def close(self, when: str, *_: object) -> None:
        client, wait_for = self.driver.client, self.driver.wait_for
        if when == "during a job":
            self.guards["running"] = wait_for(client.once("running", 60).begin())
            # The public method would block this thread until that job ends.
            self.closing = client._native.close(600, False)
            wait_until("the client is closing", client._native.is_closing)
            return
        if (running := self.guards.pop("running", None)) is not None:
            running.abandon()
        self.driver.close_client()

    def open(self, *_: object) -> None:
        self.driver.open()

    def configure(self, options: dict[str, Any], _: object) -> None:
        self.driver.options = {**self.driver.options, **options}

    def ticket_ms(self, ttl_ms: int, _: object) -> None:
        assert self.tickets[-1].ttl * 1000 == ttl_ms

    def locked(self, names: list[str], _: object) -> None:
        assert self.held() == names

    def delayed_ms(self, bounds: list[int], _: object) -> None:
        assert bounds[0] <= self.driver.due_in() * 1000 <= bounds[1]

    def lasts_ms(self, bounds: list[int], _: object) -> None:
        (node,) = self.other.inspect(LOCK).nodes
        assert bounds[0] <= (node.remaining or 0) * 1000 <= bounds[1]

    def warnings(self, kinds: list[str], _: object) -> None:
        lines = [record.getMessage() for record in self.log.records if record.name == "quorlock"]
        assert [kind for line in lines for kind, text in WARNINGS.items() if text in line] == kinds


def play(queue: str, row: dict[str, Any], request: pytest.FixtureRequest) -> None:
    broker, node = request.getfixturevalue("broker_and_node").urls
    # An embedded node is cheaper, but its keys cannot be aged or read.
    uses_keys = any("expire" in step or "waiting" in step for step in row["steps"])
    nodes = [node] if uses_keys else request.getfixturevalue("memory")
    driver = DRIVERS[queue](broker, nodes, row.get("worker", {}))
    with contextlib.closing(driver), Client(nodes, allow_on_loop=True) as other:
        player = Player(driver, other, request)
        for number, step in enumerate(row["steps"], 1):
            # Pytest shows this output only for a failure.
            print("step", number, step)
            player.play(step)


def rows_for(queue: str) -> list[dict[str, Any]]:
    """Returns the rows that apply to `queue`."""
    shared = json.loads((VECTORS / "jobs.json").read_text())["rows"]
    return [row for row in (*shared, *_python_rows()) if queue in row.get("queues", DRIVERS)]


def _python_rows() -> Iterator[dict[str, Any]]:
    """Yields the situations that apply only to the Python adapters."""
    publish = {"publish": "mutex", "ticket_ttl_ms": 3_600_000, "then": "queued"}
    fail = {"deliver": "fail", "then": "retried"}
    complete = {"deliver": "succeed", "then": "completed"}
    skip = {"deliver": "succeed", "then": "skipped"}

    for expired, delivery in [("skip", skip), ("relock", complete)]:
        yield {
            "case": f"expired={expired} decides about a job whose lock was released with give_back",
            "worker": {"expired": expired},
            "steps": [publish, {"give_back": LOCK}, delivery, {"warnings": []}],
        }
    retry = [fail, {"lasts_ms": [3_630_000, 3_660_000]}]
    yield {
        "case": "a retry does not inherit the first delay",
        "queues": ["celery", "arq", "dramatiq"],
        "steps": [{**publish, "attempts": 3, "delay_ms": 72_000_000}, *retry, *retry],
    }
    yield {
        "case": "skip drops a job whose publisher saw an error",
        "worker": {"expired": "skip"},
        "steps": [{**publish, "broker": "reply lost", "then": "error"}, publish, skip, complete],
    }
    yield {
        "case": "an explicit retry_ttl limits the retry's ticket",
        "queues": ["rq", "arq", "dramatiq"],
        "worker": {"retry_ttl": 600.0},
        "steps": [{**publish, "attempts": 2}, fail, {"lasts_ms": [570_000, 600_000]}],
    }
    yield {
        "case": "a job that was closed while it ran relocks whatever expired specifies",
        "worker": {"expired": "fail"},
        "steps": [
            {"publish": "mutex", "then": "queued"},
            {"deliver": "close", "then": "requeued"},
            {"open": "worker"},
            complete,
        ],
    }
    for when_held in ("skip", "fail"):
        yield {
            "case": f"a retry that has lost its key is requeued with when_held={when_held}",
            "queues": ["celery"],
            "worker": {"key": "account", "when_held": when_held},
            "steps": [
                {"publish": "none", "attempts": 2, "then": "queued"},
                fail,
                {"expire": "account"},
                {"hold": "account"},
                {"deliver": "succeed", "runs": False, "then": "requeued"},
                {"release": "account"},
                {"deliver": "succeed", "runs": True, "then": "completed"},
            ],
        }
    for label, key in [("no key", {}), ("a key", {"key": "account"})]:
        yield {
            "case": f"a waiting job with {label} takes the lock when it passes to a queued copy",
            "worker": {"when_held": "wait", **key},
            "steps": [
                {"publish": "once", "ticket_ttl_ms": 30_000, "then": "queued"},
                {"expire": LOCK},
                {"publish_later": LOCK},
                {**complete, "adopted": False},
                {"join": "publisher"},
                {"warnings": []},
            ],
        }
    for queues, worker, bounds in [
        (["celery", "dramatiq"], {}, [600_000, 900_000]),
        (["celery"], {"visibility_timeout": 120}, [30_000, 60_000]),
        (["rq", "arq"], {}, [3_570_000, 3_603_000]),
    ]:
        yield {
            "case": f"a copy waits for a retry in an hour for at most {bounds[1]} ms at a time",
            "queues": queues,
            "worker": {"retry_delay": 3600, **worker},
            "steps": [
                {"publish": "once", "attempts": 2, "then": "queued"},
                fail,
                {"forget": "retry"},
                {"deliver": "succeed", "then": "requeued"},
                {"delayed_ms": bounds},
            ],
        }
    yield {
        "case": "arq releases a removed retry whose first ticket has expired",
        "queues": ["arq"],
        "steps": [
            {"publish": "once", "attempts": 2, "ticket_ttl_ms": 30_000, "then": "queued"},
            {"expire": LOCK},
            fail,
            {"remove": "retry"},
            {"publish": "once", "then": "queued"},
        ],
    }
