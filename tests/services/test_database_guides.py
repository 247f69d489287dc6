"""Runs the handlers of web-frameworks.md and webhooks.md under faults.

`guide_faults.py` pauses or kills one process before a step, and sends a second request from another
process. It then resends every failed request. An `unfenced` scenario is a control without the fence.
"""

from __future__ import annotations

import asyncio
import json
import os
import re
import subprocess
import sys
import uuid
from typing import TYPE_CHECKING

import guide_apps
import pytest
from pages import blocks
from process_groups import kill_group, process_group
from processes import HERE, ROOT, TIMEOUT
from quorlock import Client
from sqlalchemy import event

if TYPE_CHECKING:
    from pathlib import Path

    from databases import Database
    from servers import Server
    from sqlalchemy import Connection

STEPS = ["fence", "read", "write", "commit", "release"]
FAULTS = [f"{fault}-{step}" for fault in ("pause", "kill") for step in STEPS]

NODE_DELIVERIES = """
const deliver = (amount) => webhook({ id: 'resent', amount }).catch((error) => error.code)
const statuses = [await deliver(-1), await deliver(10), await deliver(10)]
const inProgress = await client.once('event:busy', 60_000).begin()
for (waitMs of [0, 100]) statuses.push(await webhook({ id: 'busy', amount: 10 }))
await inProgress.complete()
// Hide the record on the lock server, as if the process had crashed after its commit.
const once = client.once.bind(client)
client.once = (name, retentionMs) => once(`forgotten:${name}`, retentionMs)
console.log(...statuses, await deliver(10))
await Promise.all([client.close(), pool.end()])
"""


def create_shop(server: Database) -> Database:
    """Creates a database with the tables of the guides' models."""
    shop = server.create(f"shop_{uuid.uuid4().hex}")
    shop.query("CREATE TABLE accounts (id INTEGER PRIMARY KEY, balance INTEGER)")
    shop.query("CREATE TABLE payments (id SERIAL PRIMARY KEY, account_id INTEGER, amount INTEGER)")
    return shop


def run(
    recipe: str, scenarios: list[str], database: Database, server: Server
) -> tuple[dict[str, tuple[int, int]], dict[str, int]]:
    """Returns each scenario's committed and stored amounts, and its interrupted request's status."""
    shop = create_shop(database)
    command = [sys.executable, "guide_faults.py", recipe, shop.dialect, str(shop.port), shop.name]
    path = os.pathsep.join([str(ROOT / "tests/support/python"), str(ROOT / "tests/docs")])
    environment = {**os.environ, "NODE": server.url, "PYTHONPATH": path}
    with process_group(
        [*command, *scenarios], cwd=HERE, env=environment, stdout=subprocess.PIPE
    ) as process:
        assert process.wait(3 * TIMEOUT) == 0
        # A remaining child would keep the pipe open.
        kill_group(process)
        outcomes = json.loads(process.communicate()[0])
    amounts = {name: (outcome["committed"], outcome["stored"]) for name, outcome in outcomes.items()}
    return amounts, {name: outcome["status"] for name, outcome in outcomes.items()}


@pytest.mark.parametrize("recipe", ["django", "sqlalchemy", "fastapi"])
def test_debit_is_neither_lost_nor_repeated(recipe: str, database: Database, server: Server) -> None:
    lost_update, repeated_debit = (21, 11), (21, 21)
    controls = {"pause-commit-unfenced": lost_update, "kill-release-unfenced": repeated_debit}
    amounts, statuses = run(recipe, [*FAULTS, *controls], database, server)
    assert amounts == {**dict.fromkeys(FAULTS, (11, 11)), **controls}
    assert {statuses[f"pause-{step}"] for step in STEPS} == {503}


@pytest.mark.parametrize("wait", ["wait=0", "wait=0.1"])
@pytest.mark.parametrize("recipe", ["sqlalchemy", "fastapi"])
def test_only_a_busy_lock_gets_409(
    recipe: str, wait: str, mariadb: Database, server: Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    shop, printed = create_shop(mariadb), guide_apps.example
    shop.query("INSERT INTO accounts VALUES (7, 100)")
    monkeypatch.setattr(guide_apps, "example", lambda *at: re.sub(r"wait=\d+", wait, printed(*at)))
    monkeypatch.setenv("NODE", server.url)
    monkeypatch.setenv("DATABASE_URL", shop.url)
    send = guide_apps.APPS[recipe](recipe, shop, lambda _step: None)
    main = sys.modules.pop("main")
    del sys.modules["models"]

    def read_before_previous_holder_commits(connection: Connection) -> None:
        connection.connection.cursor().execute("SELECT * FROM accounts")
        shop.query("UPDATE quorlock_fences SET token = token + 1")

    statuses = {"free": send(7, 30, "a")}
    with Client(server.url) as client, client.mutex("account:7"):
        statuses["busy"] = send(7, 30, "b")
    engine = getattr(main.engine, "sync_engine", main.engine)
    event.listen(engine, "begin", read_before_previous_holder_commits, once=True)
    statuses["snapshot"] = send(7, 30, "b")
    shop.query(f"UPDATE quorlock_fences SET token = {2**62}")
    statuses["stale token"] = send(7, 30, "b")
    server.kill()
    statuses["outage"] = send(7, 30, "b")
    server.start()  # Otherwise `close()` can wait five seconds for the server.
    closing = main.client.close()
    if recipe == "fastapi":
        asyncio.run(closing)

    assert statuses == {"free": 200, "busy": 409, "snapshot": 503, "stale token": 503, "outage": 503}
    assert shop.query("SELECT balance FROM accounts") == [(70,)]


def test_debit_in_a_callers_transaction_is_not_lost(database: Database, server: Server) -> None:
    amounts, _ = run("django-nested", ["pause-commit", "pause-commit-unfenced"], database, server)
    assert amounts == {"pause-commit": (11, 11), "pause-commit-unfenced": (11, 1)}


def test_webhook_stores_each_event_once(database: Database, server: Server) -> None:
    # The webhook reads nothing.
    faults = [fault for fault in FAULTS if not fault.endswith("read")]
    controls = {"pause-write-unfenced": (20, 20), "kill-release-unfenced": (20, 20)}
    amounts, _ = run("django-webhook", [*faults, *controls], database, server)
    assert amounts == {**dict.fromkeys(faults, (10, 10)), **controls}


def test_webhook_that_commits_after_its_block_loses_the_event(
    postgresql: Database, server: Server
) -> None:
    amounts, _ = run("django-webhook-nested", ["kill-commit"], postgresql, server)
    assert amounts == {"kill-commit": (0, 0)}


@pytest.mark.parametrize(("is_fenced", "stored"), [(True, 1), (False, 2)], ids=["fenced", "unfenced"])
def test_node_webhook_stores_an_event_once(
    is_fenced: bool, stored: int, postgresql: Database, server: Server, tmp_path: Path
) -> None:
    shop = create_shop(postgresql)
    # A negative amount makes the commit fail.
    shop.query("ALTER TABLE accounts ADD UNIQUE (balance)")
    shop.query("INSERT INTO accounts VALUES (1, 10)")
    shop.query(
        "ALTER TABLE payments ADD FOREIGN KEY (amount) REFERENCES accounts (balance) INITIALLY DEFERRED"
    )
    (example,) = blocks("docs/guides/webhooks.md", "js")
    code = re.sub(r"'redis://.*?'", repr(server.url), example.code)
    code = "let waitMs = 0\n" + code.replace("waitMs: 0", "waitMs")
    if not is_fenced:
        code = re.sub(r"await guard\.fence.*", "", code)
    (tmp_path / "webhook.mjs").write_text(code + NODE_DELIVERIES)
    (tmp_path / "node_modules").mkdir()
    (tmp_path / "node_modules/pg").symlink_to(HERE / "node/node_modules/pg")
    (tmp_path / "node_modules/quorlock").symlink_to(ROOT / "bindings-node")

    environment = {**os.environ, "DATABASE_URL": shop.url}
    output = subprocess.check_output(
        ["node", "webhook.mjs"], cwd=tmp_path, env=environment, text=True, timeout=TIMEOUT
    )
    foreign_key_violation = "23503"
    assert output.split() == [foreign_key_violation, "200", "200", "409", "409", "200"]
    assert shop.query("SELECT count(*) FROM payments") == [(stored,)]
