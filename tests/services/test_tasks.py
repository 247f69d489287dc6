"""Runs the examples of docs/tasks, and kills processes during and after their work."""

from __future__ import annotations

import contextlib
import signal
import sys
import urllib.error
import urllib.request
from typing import TYPE_CHECKING

import pytest
from polling import wait_until
from processes import TIMEOUT
from quorlock import Client
from servers import free_port, is_listening
from task_application import Application

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from databases import Database
    from servers import Server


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


@pytest.mark.parametrize("wait_ms", [0, 100])
def test_request_reports_a_busy_lock_and_an_outage(app: Application, wait_ms: int) -> None:
    changes = {
        "python": {"(wait=5)": f"(wait={wait_ms / 1000})"},
        "js": {"{ waitMs: 5_000 }": f"{{ waitMs: {wait_ms} }}"},
    }
    app.write("lock-code.md", changes[app.language])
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
    with Client(app.server.url) as client, client.mutex("lock:invoice:42"):
        assert post() == 409
    app.server.kill()
    assert post() == 503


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


def test_a_failing_debit_does_not_block_its_account(app: Application, postgresql: Database) -> None:
    # Order 1 always fails, and its retry waits for longer than this test does.
    changes = {
        "python": {
            "    try:\n": "    assert order != 1\n    try:\n",
            '"retry_backoff": True': '"retry_backoff": 600',
            "time.sleep(3)": "pass",
            "print(": "str.format(",
        },
        "js": {
            "  const tx =": "  if (order === 1) throw new Error('declined')\n  const tx =",
            "delay: 1_000": "delay: 600_000",
            "await sleep(3_000)": "",
            "console.log(": "String(",
        },
    }
    app.write("prevent-overlap.md", changes[app.language])
    database = app.create_tables("prevent-overlap.md", postgresql, f"failing_{app.language}")
    app.run("publish")
    app.serve("worker")
    balance = "SELECT balance FROM accounts"
    app.wait_until("the other debits have committed", lambda: database.query(balance) == [(80,)])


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
