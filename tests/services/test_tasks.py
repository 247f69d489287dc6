"""Runs the examples of docs/tasks, and kills processes during and after their work."""

from __future__ import annotations

import contextlib
import signal
import sys
import urllib.error
import urllib.request
from typing import TYPE_CHECKING

import pytest
import redis
from polling import wait_until
from processes import HERE, TIMEOUT
from quorlock import Client
from servers import free_port, is_listening
from task_pages import PageApplication, files_of

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from pathlib import Path

    from databases import Database
    from servers import Server

#: The examples get shorter durations, and call `task_faults` instead of sleeping and printing.
REPLACEMENTS = {
    "python": {
        'Client("redis://127.0.0.1:6379")': 'Client("redis://127.0.0.1:6379", ttl=2)',
        "time.sleep(3)": "faults.work()",
        "print(": "faults.report(",
        "time.sleep(5)": "time.sleep(0.2)",
        "wait=5": "wait=1",
        'minute="*"': 'second="*"',
        'scheduled("report")': 'scheduled("report", window=1)',
    },
    "js": {
        "Client('redis://127.0.0.1:6379')": "Client('redis://127.0.0.1:6379', { ttlMs: 2000 })",
        "sleep(3_000)": "faults.work()",
        "console.log(": "faults.report(",
        "sleep(5_000)": "sleep(200)",
        "waitMs: 5_000": "waitMs: 1_000",
        "'* * * * *'": "'* * * * * *'",
        "), { connection })": "), { connection, lockDuration: 2000, stalledInterval: 250 })",
        "concurrency: 4": "concurrency: 4, lockDuration: 2000, stalledInterval: 250",
        # A killed worker's delayed jobs would return after 30 seconds.
        "{ key: ": "{ busyMs: 100, key: ",
    },
}


class Application(PageApplication):
    """An example that records its steps with `task_faults`."""

    def __init__(self, language: str, directory: Path, server: Server) -> None:
        super().__init__(language, directory)
        self.server = server

    def write(self, page: str) -> None:
        replacements = {**REPLACEMENTS[self.language], "6379": str(self.server.port)}
        self.install(files_of(page, self.language), replacements, HERE / "task_faults")

    def run(self, name: str) -> None:
        assert self.start(self.command(name)).wait(TIMEOUT) == 0

    def wait_until(self, what: str, condition: Callable[[], object]) -> None:
        def poll() -> bool:
            self.restart_killed()
            return bool(condition())

        wait_until(what, poll, TIMEOUT)

    def events(self) -> list[tuple[str, str, str]]:
        """Returns the process, the step and the job of each recorded event."""
        lines = (self.directory / "events").read_text().split("\n")[:-1]
        return [(words[0], words[1], words[-1]) for words in map(str.split, lines)]

    def killed(self) -> set[str]:
        return {process for process, step, _ in self.events() if step == "killed"}

    def finished(self) -> list[str]:
        """Returns the jobs that a surviving process has finished, or nothing before both kills."""
        killed = self.killed()
        events = self.events() if len(killed) == 2 else []
        return sorted(
            job for process, step, job in events if step == "finished" and process not in killed
        )

    def most_concurrent(self, prefix: str = "") -> int:
        running: set[tuple[str, str]] = set()
        most = 0
        for process, step, job in self.events():
            if step == "started" and job.startswith(prefix):
                running.add((process, job))
            elif step == "finished":
                running.discard((process, job))
            elif step == "killed":
                running = {run for run in running if run[0] != process}
            most = max(most, len(running))
        return most


@pytest.fixture(params=["python", "js"])
def app(request: pytest.FixtureRequest, tmp_path: Path, server: Server) -> Iterator[Application]:
    with contextlib.closing(Application(request.param, tmp_path, server)) as application:
        yield application


def test_blocks_run_one_at_a_time_despite_killed_holders(app: Application) -> None:
    app.write("lock-code.md")
    processes = [app.start(app.command("render")) for _ in range(3)]
    assert sorted(process.wait(TIMEOUT) for process in processes) == [
        -signal.SIGKILL,
        -signal.SIGKILL,
        0,
    ]
    assert app.finished() == ["42"]
    assert app.most_concurrent() == 1


def test_request_reports_a_busy_lock_and_an_outage(app: Application) -> None:
    app.write("lock-code.md")
    (app.directory / "during-work").touch()
    port = free_port()
    app.environment["PORT"] = str(port)
    flask = [sys.executable, "-m", "flask", "--app", "server", "run", "--port", str(port)]
    app.start(flask if app.language == "python" else app.command("server"))
    wait_until("the server listens", lambda: is_listening(port), TIMEOUT)
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))

    def post() -> int:
        try:
            with opener.open(f"http://127.0.0.1:{port}/invoices/42/render", b"", TIMEOUT) as response:
                return int(response.status)
        except urllib.error.HTTPError as error:
            with error:
                return error.code

    assert post() == 200
    with Client(app.server.url) as client, client.mutex("invoice:42"):
        assert post() == 409
    app.server.kill()
    assert post() == 503


def test_each_payment_is_charged_and_recorded_once(app: Application, postgresql: Database) -> None:
    app.write("charge-once.md")
    database = app.create_tables("charge-once.md", postgresql)
    app.serve("scheduler", "scheduler", "worker")
    app.wait_until("a payment has started", app.events)
    app.services[0][1].kill()
    unpaid = "SELECT id FROM payments WHERE status = 'unpaid'"
    app.wait_until("all are paid", lambda: len(app.killed()) == 2 and not database.query(unpaid))

    # Without the records in Redis, only the database knows that this payment is done.
    seen = len(app.events())
    database.query("UPDATE payments SET status = 'unpaid'")
    with redis.Redis.from_url(app.server.url) as server:

        def forget_locks() -> bool:
            for key in server.keys("*payment:*"):
                server.delete(key)
            return any(job == "recorded" for _, _, job in app.events()[seen:])

        app.wait_until("a duplicate is rejected", forget_locks)
    assert database.query("SELECT * FROM ledger ORDER BY 1") == [(1, 30), (2, 45), (3, 12)]
    assert database.query("SELECT amount FROM provider_charges ORDER BY 1") == [(12,), (30,), (45,)]


def test_debits_do_not_overlap_or_repeat(app: Application, postgresql: Database) -> None:
    app.write("prevent-overlap.md")
    database = app.create_tables("prevent-overlap.md", postgresql)
    app.run("publish")
    app.run("publish")
    app.serve("worker")
    done = "SELECT count(*) FROM quorlock_done"
    app.wait_until("all debits have committed", lambda: database.query(done) == [(3,)])
    assert database.query("SELECT balance FROM accounts") == [(70,)]
    assert len(app.killed()) == 2
    assert app.most_concurrent() == 1


def test_each_firing_finishes_on_one_surviving_replica(app: Application) -> None:
    app.write("run-on-one-replica.md")
    app.serve("timer", "timer")
    app.wait_until("three firings have finished", lambda: len(app.finished()) >= 3)
    finished = app.finished()
    assert app.events()[0][2] in finished
    assert len(finished) == len(set(finished))
    assert app.most_concurrent() == 1


def test_a_customer_never_exceeds_the_limit(app: Application) -> None:
    app.write("limit-per-customer.md")
    app.run("publish")
    app.serve("worker")
    jobs = [*(f"acme-{month}" for month in range(1, 7)), "globex-1"]
    app.wait_until("all exports have finished", lambda: len(app.finished()) >= len(jobs))
    assert app.finished() == jobs
    assert app.most_concurrent("acme") <= 2
