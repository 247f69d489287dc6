"""Four replicas of APScheduler or Celery beat run one schedule while replicas are killed.

A firing is completed when its run is recorded on the nodes. If a replica is killed between the end of
the work and that record, the firing is not completed, and another replica repeats the work.

`make test-schedules` sets QUORLOCK_FIRINGS=100. That long form fires once per second, and also requires
that no second is missing. The short form allows a timer on an overloaded machine to skip a period.
"""

from __future__ import annotations

import itertools
import multiprocessing
import os
import random
import time
from typing import TYPE_CHECKING, Any, NamedTuple

import pytest
from polling import wait_until
from schedule_replica import Replica
from servers import Servers

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from pathlib import Path

IS_LONG = "QUORLOCK_FIRINGS" in os.environ
FIRINGS = int(os.environ.get("QUORLOCK_FIRINGS", "10"))
PERIOD = 1 if IS_LONG else 0.25
KILL_POINTS = ("before-effect", "after-effect", "anywhere")

PROCESSES = multiprocessing.get_context("forkserver")
PROCESSES.set_forkserver_preload(
    ["apscheduler.schedulers.blocking", "kombu.transport.redis", "quorlock.integrations.celery"]
)


class Event(NamedTuple):
    """One line of the log that all replicas append to."""

    kind: str
    pid: int
    firing: int


class Fleet:
    """Four replicas. A killed replica is replaced."""

    def __init__(self, main: Callable[[], None], directory: Path) -> None:
        self._main = main
        self._directory = directory
        (directory / "events").touch()
        self.replicas = [self._start() for _ in range(4)]
        self.killed: set[int] = set()

    def _start(self) -> Any:
        process = PROCESSES.Process(target=self._main, daemon=True)
        process.start()
        return process

    def events(self) -> list[Event]:
        lines = (self._directory / "events").read_text().split("\n")[:-1]
        return [Event(kind, int(pid), int(firing)) for kind, pid, firing in map(str.split, lines)]

    def wait_until_settled(self, firing: int = 0) -> None:
        """Waits until every replica has reached `firing`, and has an outcome for its firings so far."""
        pids = {replica.pid for replica in self.replicas}
        wait_until(
            "every replica records the firing",
            lambda: pids <= {event.pid for event in self.events() if event.firing >= firing},
            60,
        )
        calls = {event[1:] for event in self.events() if event.pid in pids}
        # Beat retries after an error, whereas APScheduler's call is over.
        outcomes = {"recorded", "skipped"} | ({"raised"} if self._main.__name__ != "beat" else set())

        def is_settled() -> bool:
            events = self.events()
            ran = {event[1:] for event in events if event.kind == "finished"}
            ended = {event[1:] for event in events if event.kind in outcomes}
            failed = {event[1:] for event in events if event.kind == "raised"}
            return calls <= ended | (ran & failed)

        wait_until("the fleet has settled", is_settled, 60)

    def kill(self, point: str) -> None:
        if point == "anywhere":
            time.sleep(random.uniform(0, PERIOD))
            random.choice(self.replicas).kill()
        else:
            (self._directory / point).touch()
        wait_until(
            "a replica exits", lambda: not all(replica.is_alive() for replica in self.replicas), 60
        )
        for index, replica in enumerate(self.replicas):
            if not replica.is_alive():
                assert replica.exitcode == -9
                self.killed.add(replica.pid)
                self.replicas[index] = self._start()

    def close(self) -> None:
        for replica in self.replicas:
            replica.kill()
            replica.join()


@pytest.fixture(scope="module")
def servers() -> Iterator[Servers]:
    with Servers(4) as servers:
        yield servers


@pytest.mark.timeout(300 + 5 * FIRINGS)
@pytest.mark.parametrize("scheduler", ["apscheduler", "beat"])
@pytest.mark.long("fleet of schedulers")
def test_no_firing_is_completed_twice_or_missed(
    scheduler: str, servers: Servers, tmp_path: Path
) -> None:
    broker, *nodes = servers.urls
    fleet = Fleet(getattr(Replica(nodes, broker, tmp_path, PERIOD), scheduler), tmp_path)
    points = itertools.chain(KILL_POINTS, iter(lambda: random.choice(KILL_POINTS), None))
    try:
        while True:
            fleet.wait_until_settled()
            fleet.kill(next(points))
            firings = sorted({event.firing for event in fleet.events()})
            if len(firings) >= FIRINGS and len(fleet.killed) >= len(KILL_POINTS):
                break
        # A beat with a backlog may not have attempted the last firing yet.
        fleet.wait_until_settled(firings[-1])
    finally:
        fleet.close()

    events = fleet.events()
    repeats = takeovers = 0
    for firing in firings:
        pids = {
            kind: [event.pid for event in events if (event.kind, event.firing) == (kind, firing)]
            for kind in ("fired", "started", "finished", "recorded", "skipped", "raised")
        }
        assert len(pids["recorded"]) <= 1, f"completed twice: {pids}"
        for pid in pids["started"][:-1]:
            assert pid not in pids["recorded"], f"started after it was completed: {pids}"
            assert pid in fleet.killed or pid in pids["raised"], f"repeated without a cause: {pids}"
        # The short form excuses a firing that only a killed replica, or one without a quorum, fired.
        if IS_LONG or pids["skipped"] or set(pids["fired"]) - fleet.killed - set(pids["raised"]):
            assert pids["finished"], f"missed: {pids}"
        takeovers += len(pids["started"]) > 1
        repeats += len(pids["finished"]) > 1
    if IS_LONG:
        assert firings == list(range(firings[0], firings[-1] + 1))
        assert takeovers > 0

    failed = {event[1:] for event in events if event.kind == "raised"}
    runs = [event for event in events if event.kind in ("started", "finished")]
    for previous, event in itertools.pairwise(runs):
        if event.kind == "finished" and not {event[1:], previous[1:]} & failed:
            assert previous == event._replace(kind="started"), "two runs overlapped"
    if scheduler == "beat":
        messages = int(servers.servers[0].command("LLEN", "celery")[1:])
        finished = sum(event.kind == "finished" for event in runs)
        assert finished <= messages <= len(runs) - finished
    print(
        f"\n{scheduler}: {len(firings)} firings, {len(fleet.killed)} kills, {takeovers} taken over, "
        f"{repeats} repeated after a kill between the work and its record"
    )
