"""The payment endpoints of examples/web and nestjs.md, and the one-liners of fencing.md.

Each invoice starts at 100. One process pays 10 and another pays 1, so the correct balance is 89.
If both payments succeeded, a balance of 90 or 99 is a lost update. A balance of 79 is a repeat.
"""

from __future__ import annotations

import itertools
import json
import shutil
import signal
import subprocess
from typing import TYPE_CHECKING

import pytest
from node_guides import EXAMPLES, WebServer, build
from polling import wait_until
from processes import TIMEOUT
from quorlock import Client
from servers import Servers

if TYPE_CHECKING:
    from collections.abc import Iterator
    from concurrent.futures import Future
    from pathlib import Path

    from databases import Database

STEPS = ("acquired", "begun", "fenced", "read", "written", "committed")
PAID = {200, 201}
INVOICE_IDS = itertools.count(100)


class Deployment:
    """Runs each program on two processes. The first has a short TTL, and suffers the faults."""

    def __init__(self, name: str, programs: Path, database: Database, node: str) -> None:
        self.name, self.database = name, database
        self._programs, self.node = programs, node
        self._servers: dict[tuple[str, int], WebServer] = {}

    def servers(self, variant: str = "") -> tuple[WebServer, WebServer]:
        """Returns the two processes of a variant, and starts those that are not running."""
        return self.server(variant, 1_000), self.server(variant)

    def server(self, variant: str = "", ttl_ms: int = 30_000) -> WebServer:
        """Returns one process of a variant."""
        server = self._servers.get((variant, ttl_ms))
        if server is None or server.process.poll() is not None:
            program = self._programs / f"{self.name}{variant}"
            server = WebServer(program, self.database.url, self.node, ttl_ms)
            self._servers[variant, ttl_ms] = server
        return server

    def invoice(self) -> int:
        """Creates an invoice and returns its ID."""
        invoice = next(INVOICE_IDS)
        self.database.query(f"INSERT INTO invoices VALUES ({invoice}, 100)")
        return invoice

    def balance(self, invoice: int) -> int:
        """Returns the committed balance."""
        return int(self.database.query(f"SELECT balance FROM invoices WHERE id = {invoice}")[0][0])

    def wait_until_finished_or_blocked(self, requests: list[Future[int]]) -> None:
        """Waits until each request has a response or waits for a row lock."""
        sql = {
            "postgresql": "SELECT count(*) FROM pg_locks WHERE NOT granted",
            "mysql": "SHOW GLOBAL STATUS LIKE 'Innodb_row_lock_current_waits'",
        }[self.database.dialect]

        def running() -> int:
            finished = sum(request.done() for request in requests)
            return len(requests) - finished - int(self.database.query(sql)[0][-1])

        wait_until("each request is finished or blocked", lambda: running() == 0, TIMEOUT)

    def close(self) -> None:
        """Kills all processes."""
        for server in self._servers.values():
            server.close()


@pytest.fixture(scope="module")
def programs(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return build(tmp_path_factory.mktemp("node"))


@pytest.fixture(scope="module", params=["pg", "typeorm-postgres", "typeorm-mariadb"])
def deployment(request: pytest.FixtureRequest, programs: Path) -> Iterator[Deployment]:
    name = request.param
    server: Database = request.getfixturevalue("mariadb" if "mariadb" in name else "postgresql")
    database = server.create(f"node_{name.replace('-', '_')}")
    for statement in (EXAMPLES / "invoices.sql").read_text().splitlines():
        database.query(statement)
    with Servers(1) as nodes:
        started = Deployment(name, programs, database, nodes.urls[0])
        yield started
        started.close()


def test_endpoint_pays_once_and_records_no_rejected_payment(deployment: Deployment) -> None:
    first, second = deployment.servers()
    assert {server.post(42, 30, "first").result() for server in (second, first)} <= PAID
    assert deployment.balance(42) == 70
    assert [second.post(42, 71, "large").result() for _ in range(2)] == [422, 422]
    assert [second.post(42, -1, "negative").result(), second.post(42, 1, "").result()] == [400, 400]
    assert deployment.balance(42) == 70


def test_endpoint_that_does_not_wait_gets_409(deployment: Deployment, programs: Path) -> None:
    program = shutil.copytree(programs / deployment.name, programs / f"{deployment.name}-no-wait")
    (module,) = [*program.glob("server.js"), *program.glob("payments.service.js")]
    before, after = module.read_text().split("waitMs: 5_000")
    module.write_text(f"{before}waitMs: 0{after}")
    server, invoice = deployment.server("-no-wait"), deployment.invoice()
    with Client(deployment.node) as client, client.mutex(f"lock:invoice:{invoice}"):
        assert server.post(invoice, 30, "a").result() == 409
    assert server.post(invoice, 30, "a").result() in PAID


def pause(deployment: Deployment, variant: str, steps: tuple[str, ...]) -> dict[str, tuple[int, int]]:
    """Pauses a process at all steps. Returns each step's balance before and after the retry."""
    paused, other = deployment.servers(variant)
    invoices = {step: deployment.invoice() for step in steps}
    late = [paused.post_until(step, invoice, 10, "a") for step, invoice in invoices.items()]
    paused.process.send_signal(signal.SIGSTOP)
    payments = [other.post(invoice, 1, "b") for invoice in invoices.values()]
    deployment.wait_until_finished_or_blocked(payments)
    paused.process.send_signal(signal.SIGCONT)
    paused.resume_requests()
    assert {payment.result() for payment in late} == {500}
    assert {payment.result() for payment in payments} <= PAID
    before = {step: deployment.balance(invoice) for step, invoice in invoices.items()}
    assert {other.post(invoice, 10, "a").result() for invoice in invoices.values()} <= PAID
    return {step: (before[step], deployment.balance(invoices[step])) for step in steps}


def test_paused_process_loses_and_repeats_nothing(deployment: Deployment) -> None:
    # Before its fence, the paused process is rejected. After its fence, the other process waits.
    rejected, committed = dict.fromkeys(STEPS[:2], (99, 89)), dict.fromkeys(STEPS[2:], (89, 89))
    assert pause(deployment, "", STEPS) == rejected | committed
    control = pause(deployment, "-control", ("read", "committed"))
    assert control == {"read": (90, 80), "committed": (89, 79)}


def checkout(deployment: Deployment, first: WebServer, second: WebServer) -> int:
    """Pays from two open transactions that overlap after the first has released the lock."""
    invoice = deployment.invoice()
    early = first.post_until("written", invoice, 10, "a", "checkout")
    late = second.post(invoice, 1, "b", "checkout")
    deployment.wait_until_finished_or_blocked([late])
    first.resume_requests()
    assert {early.result(), late.result()} <= PAID
    return invoice


def test_call_from_an_open_transaction_loses_nothing(deployment: Deployment) -> None:
    if deployment.name == "pg":
        pytest.skip("The Express guide has no caller with a transaction.")
    first, second = deployment.servers()
    invoice = checkout(deployment, first, second)
    # The caller's transaction must remain usable after the fence has rejected the repeat.
    assert second.post(invoice, 10, "a", "checkout").result() in PAID
    assert deployment.balance(invoice) == 89
    assert deployment.balance(checkout(deployment, *deployment.servers("-control"))) == 99
    if deployment.database.dialect == "mysql":
        plain_read = deployment.server("-plain-read")
        assert deployment.balance(checkout(deployment, plain_read, plain_read)) == 99


def test_server_survives_a_terminated_database_session(deployment: Deployment) -> None:
    if deployment.name != "pg":
        pytest.skip("TypeORM handles the connection's errors.")
    server, invoice = deployment.server(), deployment.invoice()
    payment = server.post_until("written", invoice, 10, "a")
    deployment.database.query(
        "SELECT pg_terminate_backend(pid, 10000) FROM pg_stat_activity"
        " WHERE datname = current_database() AND state = 'idle in transaction'"
    )
    server.resume_requests()
    assert payment.result() == 500
    assert server.post(invoice, 10, "a").result() in PAID
    assert deployment.balance(invoice) == 90


def kill(deployment: Deployment, variant: str, steps: tuple[str, ...]) -> dict[str, int]:
    """Kills a process at all steps. Returns each step's balance after the caller's retry."""
    killed, other = deployment.servers(variant)
    invoices = {step: deployment.invoice() for step in steps}
    for step, invoice in invoices.items():
        killed.post_until(step, invoice, 10, "a")
    killed.close()
    for amount, key in ((1, "b"), (10, "a")):
        assert {other.post(invoice, amount, key).result() for invoice in invoices.values()} <= PAID
    return {step: deployment.balance(invoice) for step, invoice in invoices.items()}


def test_killed_process_loses_and_repeats_nothing(deployment: Deployment) -> None:
    assert kill(deployment, "", STEPS) == dict.fromkeys(STEPS, 89)
    assert kill(deployment, "-control", ("committed",)) == {"committed": 79}


def test_one_liners_report_each_error(programs: Path, postgresql: Database, mariadb: Database) -> None:
    urls = []
    for server in (postgresql, mariadb):
        without_tables = server.create("node_without_tables")
        without_tables.query("DROP TABLE quorlock_fences, quorlock_done")
        urls += [server.url, without_tables.url]
    output = subprocess.check_output(["node", programs / "libraries/main.js", *urls], timeout=TIMEOUT)
    expected = {
        "holder": "accepted",
        "sameHolder": "accepted",
        "staleHolder": "LeaseLostError",
        "repeatedJob": "AlreadyDoneError",
        "pool": "InvalidArgumentError",
        "wrongDialect": "InvalidArgumentError",
        "missingTable": "ConfigError",
    }
    on_postgresql = ("pg", "TypeORM", "Knex", "Drizzle", "Prisma 7", "Prisma 8")
    libraries = [f"{name} on postgresql" for name in on_postgresql]
    libraries += [f"{name} on mysql" for name in ("mysql2", "TypeORM", "Knex", "Drizzle")]
    assert json.loads(output) == dict.fromkeys(libraries, expected)
