"""Runs the BullMQ examples of job-order.md, run-after-every-change.md and debits.js with faults.

`job_order_shop.mjs` contains the scenarios. They share workers and run concurrently, to save time.
"""

from __future__ import annotations

import json
import re
import shutil
from typing import TYPE_CHECKING, Any

import pytest
from pages import PORTS, blocks, queue_recipe
from polling import wait_until
from processes import HERE, ROOT, TIMEOUT, running
from servers import Servers

if TYPE_CHECKING:
    from pathlib import Path

    from databases import Database

PAGE = "docs/guides/job-order.md"
PACKAGES = {
    "bullmq": ROOT / "node_modules/bullmq",
    "pg": HERE / "node/node_modules/pg",
    "quorlock": ROOT / "bindings-node",
    "quorlock-test-servers": ROOT / "tests/support/node",
}
#: Only these durations differ from the pages.
SHORTER = {
    ":6379')": ":6379', { ttlMs: 1000 })",
    "backoff: 5000": "backoff: 50",
    "every: 60_000": "every: 300",
    "concurrency: 4": "concurrency: 4, lockDuration: 1000, stalledInterval: 250, maxStalledCount: 9",
}
TABLES = """
CREATE TABLE effects (id SERIAL, key TEXT, n INT);
CREATE TABLE handled (name TEXT PRIMARY KEY);
CREATE TABLE products (name TEXT PRIMARY KEY, source INT DEFAULT 0, copy INT, runs INT DEFAULT 0);
CREATE TABLE accounts AS SELECT 7 AS id, 100 AS balance;
"""


def examples(page: str) -> dict[str, str]:
    """Returns the blocks that `page` assigns to this test, by the file name in their first line."""
    return {
        block.code.split()[1]: block.code
        for block in blocks(page, "js")
        if block.test == "tests/services/test_job_order.py"
    }


def write_application(directory: Path, servers: Servers) -> None:
    """Writes the examples of the pages and the test's own modules, and links their packages."""
    files = examples(PAGE) | examples("docs/tasks/run-after-every-change.md")
    for long, short in SHORTER.items():
        assert any(long in code for code in files.values())
        files = {name: code.replace(long, short) for name, code in files.items()}
    files["debits.js"] = queue_recipe("debits.js")
    ports = {port: str(server.port) for port, server in zip(PORTS, servers.servers, strict=True)}
    for name, code in files.items():
        source = re.sub(rf"\b({'|'.join(PORTS)})\b", lambda port: ports[port[0]], code)
        (directory / name).write_text(source)

    shutil.copy(HERE / "job_order_shop.mjs", directory)
    (directory / "payments.js").write_text("export { handle } from './job_order_shop.mjs'")
    (directory / "package.json").write_text('{ "type": "module" }')
    (directory / "node_modules").mkdir()
    for name, package in PACKAGES.items():
        (directory / "node_modules" / name).symlink_to(package)


@pytest.fixture(scope="module")
def outcomes(postgresql: Database, tmp_path_factory: pytest.TempPathFactory) -> Any:
    directory = tmp_path_factory.mktemp("shop")
    database = postgresql.create("job_order")
    (tables,) = blocks(PAGE, "sql")
    database.query(tables.code + TABLES)

    result = directory / "outcomes.json"
    with Servers(len(PORTS)) as servers:
        write_application(directory, servers)
        environment = {
            "DATABASE_URL": database.url,
            "LOCK_NODES": ",".join(servers.urls[:3]),
            "BROKER_PORT": str(servers.servers[3].port),
        }
        with running(["node", str(directory / "job_order_shop.mjs"), str(result)], environment):
            wait_until(
                "the outcomes are saved", lambda: result.exists() and result.stat().st_size > 0, TIMEOUT
            )
    seen = json.loads(result.read_text())
    assert "error" not in seen, seen["error"]
    return seen


def test_items_run_once_and_in_order(outcomes: Any) -> None:
    assert outcomes["order"]["recipe"] == [0, 1, 2, 3, 4]
    assert outcomes["kills"] >= 2


def test_control_with_a_plain_key_runs_out_of_order(outcomes: Any) -> None:
    order = outcomes["order"]["control"]
    assert order != sorted(order)


def test_row_lock_keeps_concurrent_publishers_in_order(outcomes: Any) -> None:
    assert outcomes["publishers"] == {"locked": [0, 1], "unlocked": [1, 0]}


def test_sweep_resumes_blocked_and_unpublished_keys(outcomes: Any) -> None:
    assert outcomes["sweep"] == {"blocked": [], "unblocked": [1], "unpublished": [0]}


def test_changes_during_a_run_queue_one_job(outcomes: Any) -> None:
    assert outcomes["outdated"]["recipe"] == 0
    assert outcomes["jobsForSixChanges"] == 2


def test_control_with_a_plain_ticket_leaves_keys_outdated(outcomes: Any) -> None:
    assert outcomes["outdated"]["control"] == 3


def test_repeated_debit_completes_and_is_applied_once(outcomes: Any) -> None:
    assert outcomes["debits"] == {"completed": 2, "balance": 70}
