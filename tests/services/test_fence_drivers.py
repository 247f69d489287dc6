"""Mistakes around a fence with pg and mysql2 (`node/mistakes.mjs`), and the fence example of c.md."""

from __future__ import annotations

import json
import sqlite3
import subprocess
from contextlib import closing
from typing import TYPE_CHECKING, Any

from databases import schema
from node_guides import SOURCES, block
from processes import ROOT, TIMEOUT

if TYPE_CHECKING:
    from pathlib import Path

    from databases import Database

C_MAIN = """
int main(void) {
    const char *nodes[] = { "memory://fence" };
    quorlock_client *client;
    quorlock_guard *guard;
    sqlite3 *db;
    if (sqlite3_open("shop.db", &db) != SQLITE_OK ||
        quorlock_client_connect(nodes, 1, NULL, &client) != QUORLOCK_OK ||
        quorlock_mutex_acquire(client, "account:7", NULL, &guard) != QUORLOCK_OK) {
        return 1;
    }
    if (!charge(guard, db) || !charge(guard, db)) {
        return 2;
    }
    execute("DELETE FROM quorlock_done; UPDATE quorlock_fences SET token = token + 1", db);
    return charge(guard, db) ? 3 : 0;
}
"""


def run(scenario: str, server: Database) -> tuple[Any, Database]:
    """Runs a scenario in a new database. Returns its outcomes and the database."""
    db = server.create(f"node_{scenario.lower()}")
    db.query("CREATE TABLE payments (id INT)")
    command = ["node", str(SOURCES / "mistakes.mjs"), scenario, db.url]
    return json.loads(subprocess.check_output(command, timeout=TIMEOUT)), db


def test_pg_keeps_the_other_writes_after_a_caught_repeat(postgresql: Database) -> None:
    outcomes, db = run("caughtRepeat", postgresql)
    assert outcomes == ["accepted", "accepted", "AlreadyDoneError", "accepted"]
    assert db.query("SELECT id FROM payments ORDER BY id") == [(1,), (2,), (3,)]


def test_pg_reports_a_missing_await_and_records_nothing(postgresql: Database) -> None:
    outcomes, db = run("missingAwait", postgresql)
    assert outcomes == ["InvalidArgumentError"]
    assert db.query("SELECT * FROM quorlock_done") == []


def test_mysql2_rejects_an_outdated_snapshot_and_accepts_the_retry(innodb: Database) -> None:
    assert run("oldSnapshot", innodb)[0] == ["LockContendedError", "accepted"]


def test_mysql2_recognises_translated_errors(innodb: Database) -> None:
    errors = ["AlreadyDoneError", "LeaseLostError", "ConfigError"]
    assert run("translatedErrors", innodb)[0] == ["InvalidArgumentError", "accepted", *errors]


def test_c_example_charges_once_and_rejects_a_stale_holder(tmp_path: Path) -> None:
    (tmp_path / "main.c").write_text(block("c.md", "c", "sqlite3.h") + C_MAIN)
    # SQLite is installed with the services. Without them, the compiler finds the system's copy.
    services, library = ROOT / "target/services", ROOT / "target/c"
    command = ["cc", "-Wall", "-Wextra", "-Werror", "main.c", "-o", "main"]
    command += [f"-I{ROOT}/bindings-c/include", f"-I{services}/include"]
    for directory in (library, library / "lib", services / "lib"):
        command += [f"-L{directory}", f"-Wl,-rpath,{directory}"]
    subprocess.run([*command, "-lquorlock", "-lsqlite3"], cwd=tmp_path, check=True)
    with closing(sqlite3.connect(tmp_path / "shop.db")) as db:
        db.executescript("".join(schema("sqlite")))
        db.executescript("CREATE TABLE accounts AS SELECT 7 AS id, 100 AS balance")
        subprocess.run([tmp_path / "main"], cwd=tmp_path, check=True, timeout=TIMEOUT)
        assert db.execute("SELECT balance FROM accounts").fetchall() == [(70,)]
