# mypy: ignore-errors
"""`guard.fence()` on SQLite. tests/services covers PostgreSQL, MySQL and MariaDB."""

from __future__ import annotations

import asyncio
import functools
import inspect
import json
import sqlite3
from contextlib import closing
from pathlib import Path
from unittest import mock

import pytest
from pages import section_code
from quorlock import (
    AlreadyDoneError,
    AsyncGuard,
    Client,
    ConfigError,
    InvalidArgumentError,
    LeaseLostError,
    NotHeldError,
)

ROOT = Path(__file__).parents[2]
VECTORS = json.loads((ROOT / "tests/vectors/sql.json").read_text())
SCHEMAS = {row["dialect"]: row["statements"] for row in VECTORS["schemas"]}


@pytest.fixture
def db():
    with closing(sqlite3.connect(":memory:")) as connection:
        connection.executescript(";".join(SCHEMAS["sqlite"]))
        yield connection


def names(db, table):
    return [name for (name,) in db.execute(f"SELECT name FROM {table} ORDER BY name")]


def test_database_rejects_a_holder_that_is_paused_inside_the_call(client, db):
    stale = client.mutex("a").acquire()

    def execute_after_a_newer_holder(sql):
        stale.release()
        with client.mutex("a") as newer, db:
            newer.fence(db.execute, dialect="sqlite")
        db.execute(sql)

    with pytest.raises(LeaseLostError, match="newer holder") as error, db:
        stale.fence(execute_after_a_newer_holder, dialect="sqlite", done="job")
    assert isinstance(error.value.__cause__, sqlite3.Error)
    assert names(db, "quorlock_done") == []


@pytest.mark.parametrize("snapshot", ["strict", "off", None])
def test_mysql_snapshot_is_compared_unless_the_check_is_off(client, snapshot):
    statements = []
    with client.mutex("a") as guard:
        guard.fence(statements.append, dialect="mysql", snapshot=snapshot)
    assert any("FOR UPDATE" in statement for statement in statements) == (snapshot != "off")


def test_one_holder_and_later_holders_are_accepted(client, db):
    for _ in range(2):
        with client.mutex("a") as guard:
            for _ in range(2):
                with db:
                    guard.fence(db.execute, dialect="sqlite")
            stored = db.execute("SELECT token FROM quorlock_fences").fetchall()
            assert stored == [(guard.fencing_token,)]


@pytest.mark.parametrize("row", VECTORS["done"], ids=lambda row: row["row"])
def test_only_a_committed_job_is_done(client, db, row):
    with client.mutex("account:7") as guard:
        guard.fence(db.execute, dialect="sqlite", done=row["id"])
        db.rollback()
        guard.fence(db.execute, dialect="sqlite", done=row["id"])
        db.commit()
    with pytest.raises(AlreadyDoneError), client.mutex("another lock") as guard, db:
        guard.fence(db.execute, dialect="sqlite", done=row["id"])
    assert names(db, "quorlock_done") == [row["row"]]
    assert names(db, "quorlock_fences") == VECTORS["fences"][0]["rows"]


def test_holders_of_different_permits_and_lock_types_do_not_reject_each_other(client, db):
    locks = [client.semaphore("a", 2)] * 2 + [client.mutex("a"), client.rwlock("a").write()]
    guards = [lock.acquire() for lock in locks]
    for guard in reversed(guards):
        guard.fence(db.execute, dialect="sqlite")
        guard.release()
    assert len(names(db, "quorlock_fences")) == 4


@pytest.mark.parametrize(
    ("options", "field"),
    [
        ({}, "fence.dialect"),
        ({"dialect": "mysql"}, "fence.dialect"),
        ({"dialect": "oracle"}, "fence.dialect"),
        ({"dialect": None}, "fence.dialect"),
        ({"dialect": "sqlite", "done": ""}, "fence.done"),
        ({"dialect": "sqlite", "done": "a", "unless_done": "b"}, "fence.unless_done"),
        ({"dialect": "sqlite", "snapshot": "lenient"}, "fence.snapshot"),
        ({"dialect": "sqlite", "done": 42}, "fence.done"),
        ({"dialect": "sqlite", "done": "x" * 1025}, "fence.done"),
    ],
)
def test_invalid_option_writes_nothing(client, db, options, field):
    with client.mutex("a") as guard, pytest.raises(InvalidArgumentError) as error:
        guard.fence(db.execute, **options)
    assert (error.value.field, db.total_changes) == (field, 0)


def test_function_that_would_run_nothing_is_rejected(client, db):
    async def execute(sql):
        db.execute(sql)

    with client.mutex("a") as guard:
        for invalid in (execute, db, db.cursor(), None):
            with pytest.raises(InvalidArgumentError) as error:
                guard.fence(invalid, dialect="sqlite")
            assert error.value.field == "fence.execute"


def test_guard_without_a_usable_token_runs_no_statement(client, memory):
    statements = []
    for lock in (client.rwlock("a").read(), client.rwlock("a").upgradeable()):
        with lock as guard, pytest.raises(InvalidArgumentError, match="read lock"):
            guard.fence(statements.append)
    with pytest.raises(NotHeldError):
        guard.fence(statements.append)
    with Client(memory, fencing="off") as other, other.mutex("b") as guard:
        with pytest.raises(ConfigError, match="no fencing token"):
            guard.fence(statements.append)
        assert statements == []


def test_missing_table_names_the_command(client, db):
    db.execute("DROP TABLE quorlock_done")
    with client.mutex("a") as guard, pytest.raises(ConfigError, match="quorlock schema"):
        guard.fence(db.execute, dialect="sqlite", done="job")


def test_other_database_error_is_unchanged_while_a_repeat_is_handled(client, db):
    def fail_for_done(sql):
        if "quorlock_done" in sql:
            raise sqlite3.OperationalError("database is locked")

    with client.mutex("a") as guard:
        guard.fence(db.execute, dialect="sqlite", done="first")
        try:
            guard.fence(db.execute, dialect="sqlite", done="first")
        except AlreadyDoneError:
            with pytest.raises(sqlite3.OperationalError, match="locked"):
                guard.fence(fail_for_done, dialect="sqlite", done="second")
        else:
            pytest.fail("the repeat was accepted")


def test_async_guard_awaits_each_statement(async_client, db):
    async def execute(sql):
        await asyncio.sleep(0)
        db.execute(sql)

    async def main():
        async with async_client, async_client.mutex("a") as guard:
            await guard.fence(db.execute, dialect="sqlite", done="job")
            with pytest.raises(AlreadyDoneError):
                await guard.fence(execute, dialect="sqlite", done="job")

    asyncio.run(main())


@pytest.mark.parametrize("job", ["debit:None", "Order object (None)", "charge:42:None", "debit:"])
@pytest.mark.parametrize("option", ["done", "unless_done"])
def test_id_with_a_missing_value_is_rejected(client, db, job, option):
    with client.mutex("a") as guard, db, pytest.raises(InvalidArgumentError, match="one job"):
        guard.fence(db.execute, dialect="sqlite", **{option: job})
    assert names(db, "quorlock_done") == []


def test_function_that_rolls_back_after_an_error_keeps_its_transaction(client, db):
    def execute(sql):
        try:
            db.execute(sql)
        except sqlite3.Error:
            db.rollback()
            raise

    with client.mutex("a") as guard:
        guard.fence(execute, dialect="sqlite", done="job")
        db.commit()
        assert names(db, "quorlock_fences") != []
        for increase, message in ((1, "newer holder"), (28_800_000_000, "clock")):
            with db:
                db.execute(f"UPDATE quorlock_fences SET token = token + {increase}")
            with pytest.raises(LeaseLostError, match=message):
                guard.fence(execute, dialect="sqlite")
            assert not db.in_transaction


@pytest.mark.filterwarnings("ignore:coroutine .* was never awaited")
def test_async_guard_fences_blocking_code_without_await(async_client, db):
    async def main():
        async with async_client, async_client.mutex("a") as guard:
            guard.fence(db.execute, dialect="sqlite", done="job")
            with pytest.raises(AlreadyDoneError):
                guard.fence(db.execute, dialect="sqlite", done="job")

    asyncio.run(main())


@pytest.mark.filterwarnings("ignore:coroutine .* was never awaited")
def test_missing_await_fails_the_block_and_records_nothing(async_client, db, caplog):
    async def execute(sql):
        return db.execute(sql)

    async def main():
        async with async_client, async_client.mutex("a") as guard:
            guard.fence(execute, dialect="sqlite", done="job")
            await asyncio.sleep(0.01)

    with pytest.raises(InvalidArgumentError, match="not awaited"):
        asyncio.run(main())
    assert names(db, "quorlock_done") == []
    assert sum("not awaited" in line for line in caplog.messages) == 1


@pytest.mark.parametrize("dialect", ["postgresql", "mysql", "sqlite"])
def test_function_that_only_records_statements_is_accepted(client, async_client, dialect, caplog):
    class Repository:
        async def execute(self, sql):
            statements.append(sql)

    async def execute(sql):
        statements.append(sql)

    async def main():
        stubs = [execute, Repository().execute, functools.partial(execute), lambda sql: None]
        async with async_client, async_client.mutex("a") as guard:
            for stub in stubs:
                await guard.fence(stub, dialect=dialect, done="job")

    statements = []
    asyncio.run(main())
    with client.mutex("a") as guard:
        guard.fence(statements.append, dialect=dialect, done="job")
    assert sum("quorlock_done" in sql for sql in statements) == 4
    # Only MySQL's snapshot check reads, and it returns no rows.
    assert all("INTO @quorlock" in sql for sql in statements if sql.startswith(("SELECT", "BEGIN")))
    assert [line for line in caplog.messages if "fence" in line] == []


def test_coroutine_that_an_async_function_returns_is_awaited(async_client, db):
    async def query(sql):
        return db.execute(sql)

    async def execute(sql):
        return query(sql)

    async def main():
        async with async_client, async_client.mutex("a") as guard:
            await guard.fence(execute, dialect="sqlite", done="job")

    asyncio.run(main())
    assert len(names(db, "quorlock_done")) == 1


def test_async_fence_is_still_a_coroutine_function_for_mocks():
    assert inspect.iscoroutinefunction(AsyncGuard.fence)
    guard = mock.create_autospec(AsyncGuard, instance=True)
    asyncio.run(guard.fence(print, done="job"))
    guard.fence.assert_awaited_once_with(print, done="job")
    with mock.patch.object(AsyncGuard, "fence") as patched:
        assert isinstance(patched, mock.AsyncMock)


@pytest.mark.parametrize("job", ["pay:1", "payroll"])
def test_repeated_id_fails_the_run_of_a_schedule(client, db, job):
    def pay(guard, due):
        with db:
            guard.fence(db.execute, dialect="sqlite", done=job)

    payroll = client.schedule("payroll")
    payroll.run_now(pay)
    with pytest.raises(AlreadyDoneError):
        payroll.run_now(pay)
    assert payroll.last_run().outcome == "failed"


def test_guide_has_the_current_schema():
    page = (ROOT / "docs/guides/fencing.md").read_text()
    assert all(statement in page for statement in SCHEMAS["postgresql"] + SCHEMAS["sqlite"])


def test_guides_slow_call_is_not_repeated_after_it_is_recorded(client, db):
    (code,) = section_code("docs/guides/fencing.md", "Slow calls")
    provider = mock.Mock(**{"refund.side_effect": [TimeoutError, "receipt"]})
    names = {"client": client, "db": db, "provider": provider, "AlreadyDoneError": AlreadyDoneError}
    exec(code, names)
    db.execute("CREATE TABLE refunds (id INT, receipt TEXT)")
    with pytest.raises(TimeoutError):
        names["refund"](42)
    for _ in range(3):
        names["refund"](42)
    assert provider.refund.call_count == 2
    assert db.execute("SELECT * FROM refunds").fetchall() == [(42, "receipt")]
