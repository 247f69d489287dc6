"""The code of fence-tables.md, and the MySQL example of fencing.md."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import pytest
from node_guides import block
from quorlock import Client, LeaseLostError

if TYPE_CHECKING:
    from collections.abc import Iterator

    from databases import Database

PAGE = "fence-tables.md"
TABLES = ("quorlock_fences", "quorlock_done")


@pytest.fixture
def client() -> Iterator[Client]:
    with Client(["memory://tables"]) as client:
        yield client


def commit_fence(client: Client, db: Database, name: str, done: str | None = None) -> None:
    with client.mutex(name) as guard, db.connect() as connection:
        guard.fence(connection.cursor().execute, dialect=db.dialect, done=done)
        connection.commit()


def test_pruning_deletes_only_old_rows_and_blocks_no_fence(
    any_database: Database, client: Client
) -> None:
    db = any_database.create("pruning")
    # The first rows become 31 days old, and the second rows 29 days.
    for name, days in (("old", 2), ("recent", 29)):
        commit_fence(client, db, name, done=name)
        for table in TABLES:
            db.query(f"UPDATE {table} SET updated_at = updated_at - INTERVAL '{days}' DAY")
    statements = block(PAGE, "sql", "UTC_TIMESTAMP" if db.dialect == "mysql" else "'30 days'")
    with db.connect() as pruning:
        for statement in statements.splitlines():
            pruning.cursor().execute(statement)
        commit_fence(client, db, "recent", done="new")
        pruning.commit()
    assert [len(db.query(f"SELECT * FROM {table}")) for table in TABLES] == [1, 2]


def test_repair_deletes_only_the_future_token(any_database: Database, client: Client) -> None:
    db = any_database.create("repair")
    commit_fence(client, db, "correct")
    db.query("UPDATE quorlock_fences SET token = token - 28860000000")
    commit_fence(client, db, "future")
    db.query("UPDATE quorlock_fences SET token = token + 28800000000")
    with pytest.raises(LeaseLostError, match="clock"):
        commit_fence(client, db, "future")
    repair = block(PAGE, "sql", "epoch")
    if db.dialect == "mysql":
        repair = repair.replace("extract(epoch FROM now())", "UNIX_TIMESTAMP()")
    db.query(repair)
    assert len(db.query("SELECT * FROM quorlock_fences")) == 1
    commit_fence(client, db, "future")


@pytest.mark.parametrize(("snapshot", "balance"), [("strict", 89), ("off", 90)])
def test_strict_example_retries_an_outdated_snapshot(
    innodb: Database, client: Client, snapshot: str, balance: int
) -> None:
    db = innodb.create(f"example_{snapshot}")
    db.query("CREATE TABLE accounts AS SELECT 7 AS id, 100 AS balance")
    names: dict[str, Any] = {}
    exec(block("fencing.md", "python", '"strict"').replace("strict", snapshot), names)
    with db.connect() as early, db.connect() as other:
        early.cursor().execute("SELECT * FROM accounts")
        for connection, amount in ((other, 1), (early, 10)):
            with client.mutex("account:7") as guard:
                names["debit"](guard, connection, 7, amount)
    assert db.query("SELECT balance FROM accounts") == [(balance,)]
