"""The errors of `guard.fence()` on real databases, and what a fenced transaction reads."""

from __future__ import annotations

import asyncio
import uuid
from concurrent.futures import ThreadPoolExecutor
from typing import TYPE_CHECKING, Any

import psycopg
import pymysql
import pytest
from polling import wait_until
from processes import TIMEOUT
from quorlock import (
    AlreadyDoneError,
    AsyncClient,
    Client,
    ConfigError,
    Guard,
    InvalidArgumentError,
    LeaseLostError,
)

if TYPE_CHECKING:
    from collections.abc import Iterator

    from databases import Database

DRIVER_ERRORS = (psycopg.Error, pymysql.Error)
COUNT_ROWS = "SELECT (SELECT count(*) FROM quorlock_fences), (SELECT count(*) FROM quorlock_done)"


def empty(server: Database) -> Database:
    """Creates a database that has only Quorlock's tables."""
    return server.create(f"errors_{uuid.uuid4().hex}")


@pytest.fixture
def db(any_database: Database) -> Database:
    return empty(any_database)


@pytest.fixture
def holders() -> Iterator[tuple[Guard, Guard]]:
    """Returns an older and a newer holder of one lock name.

    The holders use separate in-memory servers. Neither guard knows of a loss, so only the database can
    reject the older token.
    """
    with (
        Client([f"memory://{uuid.uuid4().hex}"]) as one,
        Client([f"memory://{uuid.uuid4().hex}"]) as two,
        one.mutex("account:1") as first,
    ):
        while True:
            with two.mutex("account:1") as second:
                if (second.fencing_token or 0) > (first.fencing_token or 0):
                    yield first, second
                    return


def fence(guard: Guard, db: Database, connection: Any, **options: Any) -> None:
    guard.fence(connection.cursor().execute, **{"dialect": db.dialect, **options})


def commit_fence(guard: Guard, db: Database, *setup: str, **options: Any) -> None:
    """Runs the `setup` statements and the fence in one transaction."""
    with db.connect() as connection:
        for statement in setup:
            connection.cursor().execute(statement)
        fence(guard, db, connection, **options)
        connection.commit()


def assert_rejects_stale_and_repeated(db: Database, holders: tuple[Guard, Guard], *setup: str) -> None:
    older, newer = holders
    commit_fence(older, db, *setup, done="order:1")
    commit_fence(newer, db, *setup)
    commit_fence(newer, db, *setup, done="order:2")
    with pytest.raises(LeaseLostError, match="newer holder"):
        commit_fence(older, db, *setup, done="order:3")
    for done in ("order:1", "order:2"):
        with pytest.raises(AlreadyDoneError):
            commit_fence(newer, db, *setup, done=done)
    assert db.query("SELECT token FROM quorlock_fences") == [(newer.fencing_token,)]
    assert db.query(COUNT_ROWS) == [(1, 2)]


def test_stale_holder_and_repeated_job_are_rejected(db: Database, holders: tuple[Guard, Guard]) -> None:
    assert_rejects_stale_and_repeated(db, holders)


@pytest.mark.parametrize("sql_mode", ["", "ANSI", "TRADITIONAL"])
def test_mariadb_rejects_in_any_mode_without_check_constraints(
    sql_mode: str, mariadb: Database, holders: tuple[Guard, Guard]
) -> None:
    setup = f"SET check_constraint_checks = 0, sql_mode = '{sql_mode}'"
    assert_rejects_stale_and_repeated(empty(mariadb), holders, setup)


def recreate_tables(db: Database, name_column: str) -> None:
    for table in ("quorlock_fences", "quorlock_done"):
        db.query(f"DROP TABLE {table}")
        db.query(f"CREATE TABLE {table} ({name_column}, token BIGINT, updated_at TIMESTAMP NULL)")


def test_tables_need_no_constraint_except_the_primary_key(
    db: Database, holders: tuple[Guard, Guard]
) -> None:
    recreate_tables(db, "name VARCHAR(32) PRIMARY KEY")
    assert_rejects_stale_and_repeated(db, holders)


def test_table_without_a_primary_key_is_an_error(db: Database, holders: tuple[Guard, Guard]) -> None:
    recreate_tables(db, "name VARCHAR(32)")
    with pytest.raises(DRIVER_ERRORS):
        commit_fence(holders[0], db)


def test_rollback_does_not_record_the_job(db: Database, holders: tuple[Guard, Guard]) -> None:
    with db.connect() as connection:
        fence(holders[0], db, connection, done="order:1")
        connection.rollback()
    commit_fence(holders[0], db, done="order:1")


def test_autocommit_is_rejected_before_any_write(db: Database, holders: tuple[Guard, Guard]) -> None:
    with db.connect(autocommit=True) as connection:
        with pytest.raises(InvalidArgumentError, match="outside a transaction"):
            fence(holders[0], db, connection, done="order:1")
        assert db.query(COUNT_ROWS) == [(0, 0)]
        connection.cursor().execute("BEGIN")
        fence(holders[0], db, connection, done="order:1")


@pytest.mark.parametrize("table", ["quorlock_fences", "quorlock_done"])
def test_missing_table_names_the_command(
    table: str, db: Database, holders: tuple[Guard, Guard]
) -> None:
    db.query(f"DROP TABLE {table}")
    with pytest.raises(ConfigError, match="quorlock schema"):
        commit_fence(holders[0], db, done="order:1")


@pytest.mark.parametrize("autocommit", [False, True])
def test_other_dialects_are_rejected(
    autocommit: bool, db: Database, holders: tuple[Guard, Guard]
) -> None:
    # With autocommit, PostgreSQL rejects MySQL's first statement for the missing transaction.
    expected = "dialect|outside a transaction" if autocommit else "dialect"
    for dialect in sorted({"postgresql", "mysql", "sqlite"} - {db.dialect}):
        with (
            pytest.raises(InvalidArgumentError, match=expected),
            db.connect(autocommit=autocommit) as c,
        ):
            fence(holders[0], db, c, dialect=dialect)
    assert db.query(COUNT_ROWS) == [(0, 0)]


def test_async_driver_in_the_blocking_call_is_rejected(
    postgresql: Database, holders: tuple[Guard, Guard]
) -> None:
    db = empty(postgresql)

    async def main() -> None:
        async with await psycopg.AsyncConnection.connect(db.url) as connection:
            with pytest.raises(InvalidArgumentError, match="asynchronous"):
                holders[0].fence(connection.execute)
            async with AsyncClient(["memory://"]) as client, client.mutex("account:1") as guard:
                await guard.fence(connection.execute)

    asyncio.run(main())
    assert db.query(COUNT_ROWS) == [(1, 0)]


def test_lock_timeout_passes_through(db: Database, holders: tuple[Guard, Guard]) -> None:
    older, newer = holders
    is_mysql = db.dialect == "mysql"
    setup = "SET innodb_lock_wait_timeout = 0" if is_mysql else "SET lock_timeout = 10"
    with db.connect() as hung:
        fence(older, db, hung)
        with pytest.raises(DRIVER_ERRORS, match=r"lock timeout|Lock wait timeout"):
            commit_fence(newer, db, setup)


def test_deadlock_passes_through(db: Database, holders: tuple[Guard, Guard]) -> None:
    def fence_and_roll_back(guard: Guard, connection: Any) -> None:
        try:
            fence(guard, db, connection)
        finally:
            connection.rollback()

    with (
        Client(["memory://"]) as client,
        client.mutex("account:2") as other,
        ThreadPoolExecutor(2) as pool,
        db.connect() as left,
        db.connect() as right,
    ):
        for guard, connection in [(holders[0], left), (other, right)]:
            if db.dialect == "postgresql":
                connection.execute("SET deadlock_timeout = 10")
            fence(guard, db, connection)
        crossed = [(other, left), (holders[0], right)]
        calls = [pool.submit(fence_and_roll_back, *each) for each in crossed]
        (error,) = filter(None, [call.exception(TIMEOUT) for call in calls])
    assert isinstance(error, DRIVER_ERRORS)
    assert "deadlock" in str(error).lower()


def read_balance(connection: Any, suffix: str = "") -> int:
    cursor = connection.cursor()
    cursor.execute(f"SELECT balance FROM accounts {suffix}")
    return int(cursor.fetchone()[0])


@pytest.mark.parametrize("has_fence_row", [False, True], ids=["first use", "later use"])
def test_blocked_fence_reads_the_previous_holders_commit(
    has_fence_row: bool, db: Database, holders: tuple[Guard, Guard]
) -> None:
    older, newer = holders
    db.query("CREATE TABLE accounts AS SELECT 100 AS balance")
    if db.dialect == "mysql":
        assert db.query("SHOW VARIABLES LIKE 't%\\_isolation'")[0][1] == "REPEATABLE-READ"
    if has_fence_row:
        commit_fence(older, db)

    with ThreadPoolExecutor(1) as pool, db.connect() as waiting, db.connect() as previous:
        fence(older, db, previous, done="order:1")
        previous.cursor().execute("UPDATE accounts SET balance = 90")
        fenced = pool.submit(fence, newer, db, waiting, done="order:2")
        wait_until(
            "the newer holder's statement is blocked",
            lambda: str(newer.fencing_token) in str(db.blocked_statements()),
            TIMEOUT,
        )
        previous.commit()
        fenced.result(TIMEOUT)
        assert read_balance(waiting) == 90


def test_mariadb_keeps_a_snapshot_from_before_the_fence_unless_the_read_locks(
    mariadb: Database, holders: tuple[Guard, Guard]
) -> None:
    db = empty(mariadb)
    db.query("CREATE TABLE accounts AS SELECT 100 AS balance")
    with db.connect() as connection:
        read_balance(connection)
        db.query("UPDATE accounts SET balance = 90")
        fence(holders[0], db, connection)
        assert [read_balance(connection), read_balance(connection, "FOR UPDATE")] == [100, 90]
