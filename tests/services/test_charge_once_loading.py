"""Loads the payment schema with the commands of its README.md, payments.md and older-builds.md."""

from __future__ import annotations

import os
import re
import subprocess
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from typing import TYPE_CHECKING, Any

import psycopg
import pytest
from databases import running_old_postgresql
from pages import blocks
from payment_projects import EXAMPLE, FROZEN_FUNCTIONS, add_payments
from polling import wait_until
from processes import INSTALLED
from test_charge_once_upgrade import COMMIT_1_4, COMMIT_1_5, example_of

if TYPE_CHECKING:
    from pathlib import Path

    from databases import Database

COMMIT_WITH_ROLE_TIMEOUT = "2572cd8e6e6714fc5e42e2d682f2fca0f876fe6d"
WITHOUT_OPTIONS = 'psql "$DATABASE_URL" -f ../schema.sql'
FUNCTIONS = """SELECT proname, prosrc, proconfig FROM pg_proc
    WHERE proname IN ('start_attempt', 'record_result') ORDER BY 1"""
#: An entry's `xmin` changes whenever a statement alters the object.
CATALOG = """SELECT relname::text, xmin::text FROM pg_class WHERE relnamespace = 'public'::regnamespace
    UNION ALL SELECT attname, pg_attribute.xmin::text FROM pg_attribute
        JOIN pg_class ON oid = attrelid WHERE relnamespace = 'public'::regnamespace
    UNION ALL SELECT proname, xmin::text FROM pg_proc WHERE pronamespace = 'public'::regnamespace
    UNION ALL SELECT setconfig::text, xmin::text FROM pg_db_role_setting
        WHERE setrole = session_user::text::regrole ORDER BY 1, 2"""
#: The ways to pass a file to psql.
PSQL = [
    "-f {}",
    "-1 -f {}",
    "-v ON_ERROR_STOP=1 -f {}",
    "-1 -v ON_ERROR_ROLLBACK=on -f {}",
    "-v AUTOCOMMIT=off -v ON_ERROR_ROLLBACK=on -f {} -c COMMIT",
    "<{}",
    '-c "$(cat {})"',
]
FOREIGN_OBJECTS = {
    "ledger": "CREATE TABLE ledger (payment INT, attempt INT, status TEXT)",
    "payments": "CREATE TABLE payments (id INT, status TEXT)",
    "cursor": "CREATE TABLE billing_cursor (after INT)",
    "index": "CREATE TABLE orders (id INT); CREATE INDEX ledger_payments ON orders (id)",
    "function": "CREATE FUNCTION start_attempt(INT, INT) RETURNS INT AS 'SELECT 1' LANGUAGE sql",
    "overload": "CREATE FUNCTION record_result(TEXT) RETURNS INT AS 'SELECT 1' LANGUAGE sql",
}


def printed(page: str) -> list[str]:
    found = blocks(page, "sh")
    return [each.code for each in found if each.test == "tests/services/test_charge_once_loading.py"]


(LOAD,) = printed("examples/charge-once/README.md")
EXPORT, IMPORT = printed("docs/operations/payments.md")
(REMOVE_ROLE_TIMEOUT,) = printed("docs/older-builds.md")


def shell(db: Database, command: str, directory: Path = EXAMPLE / "celery", status: int = 0) -> str:
    """Runs a command with the database's URL, and returns its errors and warnings."""
    path = f"{INSTALLED}{os.pathsep}{os.environ['PATH']}"
    environment = os.environ | {"DATABASE_URL": db.url, "PATH": path}
    finished = subprocess.run(
        command, shell=True, cwd=directory, env=environment, capture_output=True, text=True
    )
    assert finished.returncode == status, finished.stderr
    return finished.stderr


def empty_database(server: Database, name: str) -> Database:
    """Creates a database whose owner is not a superuser."""
    server.query(f"CREATE ROLE {name} LOGIN")
    server.query(f"CREATE DATABASE {name} OWNER {name}")
    return replace(server, name=name, user=name)


@pytest.fixture
def db(postgresql: Database, tmp_path: Path) -> Database:
    return empty_database(postgresql, f"loading_{tmp_path.name.lower()}")


def contents(db: Database) -> list[list[tuple[Any, ...]]]:
    tables = ("payments", "ledger", "billing_cursor")
    return [db.query(FUNCTIONS), *(db.query(f"TABLE {table}") for table in tables)]


def records_a_payment(db: Database) -> bool:
    add_payments(db, 1, 1)
    db.query("SELECT start_attempt(1, 1); SELECT record_result(1, 1, 1001, 'paid')")
    return db.query("TABLE ledger") == [(1, 1001, "paid", 1)]


def assert_is_loaded(db: Database) -> None:
    assert records_a_payment(db)
    assert db.query("TABLE billing_cursor") == [(None,)]
    assert [function[2] for function in db.query(FUNCTIONS)] == [["lock_timeout=3s"]] * 2
    assert db.query("SHOW client_connection_check_interval") == [("100ms",)]


def assert_load_changes_nothing(db: Database, file: Path = EXAMPLE / "schema.sql") -> None:
    """Loads the file in each way, which must report an error."""
    before = db.query(CATALOG)
    for options in PSQL:
        assert "ERROR" in shell(db, f'psql "$DATABASE_URL" {options.format(file)} || true'), options
        assert db.query(CATALOG) == before, options
    with pytest.raises(psycopg.Error):
        db.query(file.read_text())
    assert db.query(CATALOG) == before


@pytest.mark.parametrize("options", PSQL, ids=range(len(PSQL)))
def test_psql_loads_everything(db: Database, options: str) -> None:
    assert "ERROR" not in shell(db, f'psql "$DATABASE_URL" {options.format("../schema.sql")}')
    assert_is_loaded(db)


@pytest.mark.parametrize("name", FOREIGN_OBJECTS)
def test_taken_name(db: Database, name: str) -> None:
    db.query(FOREIGN_OBJECTS[name])
    assert_load_changes_nothing(db)


def test_dedicated_schema_leaves_another_ledger_unchanged(db: Database) -> None:
    db.query(f"{FOREIGN_OBJECTS['ledger']}; CREATE SCHEMA AUTHORIZATION CURRENT_USER")
    before = db.query(CATALOG)
    shell(db, WITHOUT_OPTIONS)
    assert_is_loaded(db)
    assert set(before) < set(db.query(CATALOG))
    assert db.query("TABLE public.ledger") == []


def test_failure_in_the_last_step_changes_nothing(db: Database, tmp_path: Path) -> None:
    schema = (EXAMPLE / "schema.sql").read_text()
    # Only a superuser may set this parameter.
    forbidden = schema.replace("client_connection_check_interval", "deadlock_timeout")
    (tmp_path / "schema.sql").write_text(forbidden)
    assert_load_changes_nothing(db, tmp_path / "schema.sql")


def test_load_does_not_commit_the_callers_transaction(db: Database) -> None:
    with db.connect() as connection, connection.transaction(force_rollback=True):
        connection.execute((EXAMPLE / "schema.sql").read_text())
    assert db.query(CATALOG) == []


@pytest.mark.parametrize("autocommit", [True, False])
def test_assumed_role(db: Database, postgresql: Database, autocommit: bool) -> None:
    """The assumed role owns the tables and stays active. The login role gets the setting."""
    login = replace(db, user=f"{db.user}_login")
    postgresql.query(f"CREATE ROLE {login.user} LOGIN IN ROLE {db.user}")
    with login.connect(autocommit=autocommit) as connection:
        connection.execute(f"SET ROLE {db.user}")
        connection.execute((EXAMPLE / "schema.sql").read_text())
        for _ in range(2):
            assert connection.execute("SELECT current_user").fetchall() == [(db.user,)]
            connection.commit()
    owners = "SELECT DISTINCT tableowner FROM pg_tables WHERE schemaname = 'public'"
    assert db.query(owners) == [(db.user,)]
    assert_is_loaded(login)


def test_upgrade_replaces_both_functions_or_neither(db: Database, tmp_path: Path) -> None:
    db.query((example_of(COMMIT_1_4) / "schema.sql").read_text())
    file = tmp_path / "functions.sql"
    file.write_text(FROZEN_FUNCTIONS.read_text().replace("-- Add your own", "INSRT INTO orders; --"))
    assert_load_changes_nothing(db, file)


def test_another_application_with_the_same_role_still_waits_for_its_locks(db: Database) -> None:
    assert "WARNING" not in shell(db, LOAD)
    settings = "SELECT setconfig FROM pg_db_role_setting WHERE setrole = current_user::text::regrole"
    assert db.query(settings) == [(["client_connection_check_interval=100"],)]
    db.query("CREATE TABLE orders (id INT)")
    statements = [
        "TABLE orders",
        "SELECT pg_advisory_lock(1)",
        "CREATE INDEX CONCURRENTLY ON orders (id)",
    ]
    # This is longer than the timeout of the payment functions.
    waiting = """SELECT count(*) FROM pg_stat_activity WHERE datname = current_database()
        AND wait_event_type = 'Lock' AND now() - query_start > interval '4 seconds'"""
    with ThreadPoolExecutor() as threads, db.connect() as holder:
        holder.execute("LOCK orders; SELECT pg_advisory_xact_lock(1)")
        queries = [threads.submit(db.query, statement) for statement in statements]
        wait_until(
            "all queries have waited, or one has failed",
            lambda: db.query(waiting) == [(3,)] or any(query.done() for query in queries),
            60,
        )
    for query in queries:
        query.result()
    assert db.query("SELECT indisvalid FROM pg_index WHERE indrelid = 'orders'::regclass") == [(True,)]


def test_oldest_version_loads_the_schema_with_a_warning_whose_remedy_works(tmp_path: Path) -> None:
    (oldest,) = re.findall(r"PostgreSQL (\d+)\+", (EXAMPLE / "README.md").read_text())
    with running_old_postgresql(tmp_path) as server:
        db = empty_database(server, "that_role")
        assert db.query("SHOW server_version")[0][0].startswith(f"{oldest}.")
        (remedy,) = re.findall(r"WARNING: .* dedicated role, and run: (.+)", shell(db, LOAD))
        assert records_a_payment(db)
        assert db.query("SHOW lock_timeout") == [("0",)]
        db.query(remedy)
        assert db.query("SHOW lock_timeout") == [("3s",)]


def test_server_that_rejects_the_connection_check_loads_the_schema(
    db: Database, tmp_path: Path
) -> None:
    """An invalid value causes the same error code as any value other than 0 on Windows."""
    schema = (EXAMPLE / "schema.sql").read_text()
    (tmp_path / "schema.sql").write_text(schema.replace("interval = 100", "interval = -1"))
    assert "dedicated role" in shell(db, LOAD.replace("../", ""), tmp_path)
    assert records_a_payment(db)


def test_changed_functions_keep_their_timeouts_and_survive_another_load(
    db: Database, tmp_path: Path
) -> None:
    shell(db, LOAD)
    edits = {
        "start_attempt": ("'20 hours'", "'2 hours'"),
        "record_result": ("-- Add your own", "UPDATE billing_cursor SET after = payment_id; --"),
    }
    for name, (old, new) in edits.items():
        shell(db, EXPORT.replace("record_result", name), tmp_path)
        file = tmp_path / f"{name}.sql"
        file.write_text(file.read_text().replace(old, new))
        shell(db, IMPORT.replace("record_result.sql", f"{name}.sql"), tmp_path)
    assert records_a_payment(db)
    assert db.query("TABLE billing_cursor") == [(1,)]
    for name, source, settings in db.query(FUNCTIONS):
        assert (edits[name][1] in source, settings) == (True, ["lock_timeout=3s"])

    before = contents(db)
    assert "already exists" in shell(db, LOAD, status=3)
    assert_load_changes_nothing(db)
    assert contents(db) == before


def test_function_with_a_mistyped_table_is_not_loaded(db: Database, tmp_path: Path) -> None:
    shell(db, LOAD)
    before = contents(db)
    shell(db, EXPORT, tmp_path)
    file = tmp_path / "record_result.sql"
    file.write_text(file.read_text().replace("-- Add your own", "DELETE FROM ordrs; --"))
    assert '"ordrs" does not exist' in shell(db, IMPORT, tmp_path, status=1)
    assert contents(db) == before


@pytest.mark.parametrize("commit", [COMMIT_1_4, COMMIT_1_5, COMMIT_WITH_ROLE_TIMEOUT])
def test_earlier_build_is_unchanged(db: Database, commit: str) -> None:
    db.query((example_of(commit) / "schema.sql").read_text())
    assert records_a_payment(db)
    before = contents(db)
    assert_load_changes_nothing(db)
    assert contents(db) == before


def test_role_timeout_of_an_earlier_build_can_be_removed(db: Database) -> None:
    db.query((example_of(COMMIT_WITH_ROLE_TIMEOUT) / "schema.sql").read_text())
    before = contents(db)
    assert db.query("SHOW lock_timeout") == [("3s",)]
    shell(db, REMOVE_ROLE_TIMEOUT)
    assert db.query("SHOW lock_timeout") == [("0",)]
    assert db.query("SHOW client_connection_check_interval") == [("100ms",)]
    assert contents(db) == before
