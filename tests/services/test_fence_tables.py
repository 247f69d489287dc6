"""The models, the SQL and the MySQL example of fencing.md."""

from __future__ import annotations

import subprocess
import sys
from typing import TYPE_CHECKING, Any

import pytest
import sqlalchemy
from alembic.autogenerate import compare_metadata
from alembic.migration import MigrationContext
from node_guides import SOURCES, block
from processes import TIMEOUT
from quorlock import AlreadyDoneError, Client, LeaseLostError

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from databases import Database

PAGE = "fencing.md"
TABLES = ("quorlock_fences", "quorlock_done")

DJANGO_PROJECT = """
import sys

import django
import pymysql
from django.conf import settings
from django.core.management import call_command
from django.db import connection, transaction
from django.test import TransactionTestCase
from quorlock import Client

pymysql.install_as_MySQLdb()
dialect, port, user, name = sys.argv[1:]
default = {"ENGINE": f"django.db.backends.{dialect}", "HOST": "127.0.0.1", "PORT": port}
default |= {"USER": user, "NAME": name, "OPTIONS": {"ssl_disabled": True} if dialect == "mysql" else {}}
settings.configure(DATABASES={"default": default}, INSTALLED_APPS=["shop"])
django.setup()
call_command("makemigrations", "shop")
call_command("makemigrations", "--check")
client = Client(["memory://django"])

class Payments(TransactionTestCase):
    def test_first(self):
        with client.mutex("a") as guard, transaction.atomic():
            guard.fence(connection.cursor().execute, dialect=dialect, done="pay:1")

    test_second = test_first

call_command("test", "__main__", interactive=False)
"""


@pytest.fixture
def client() -> Iterator[Client]:
    with Client(["memory://tables"]) as client:
        yield client


def commit_fence(client: Client, db: Database, name: str, done: str | None = None) -> None:
    with client.mutex(name) as guard, db.connect() as connection:
        guard.fence(connection.cursor().execute, dialect=db.dialect, done=done)
        connection.commit()


def assert_fence_works(client: Client, db: Database) -> None:
    commit_fence(client, db, "a", done="job")
    with pytest.raises(AlreadyDoneError):
        commit_fence(client, db, "a", done="job")
    db.query("UPDATE quorlock_fences SET token = token + 50000000")
    with pytest.raises(LeaseLostError):
        commit_fence(client, db, "a")


def test_django_models_are_stable_and_emptied_between_tests(database: Database, tmp_path: Path) -> None:
    (tmp_path / "shop").mkdir()
    (tmp_path / "shop/__init__.py").touch()
    (tmp_path / "shop/models.py").write_text(block(PAGE, "python", "django"))
    (tmp_path / "project.py").write_text(DJANGO_PROJECT)
    address = [database.dialect, str(database.port), database.user, database.name]
    command = [sys.executable, "project.py", *address]
    result = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=TIMEOUT)
    assert result.returncode == 0, result.stdout + result.stderr
    assert "Ran 2 tests" in result.stderr


def test_alembic_keeps_the_declared_tables(any_database: Database, client: Client) -> None:
    db = any_database.create("alembic")
    driver = "psycopg" if db.dialect == "postgresql" else "pymysql"
    url = db.url.replace("://", f"+{driver}://")
    engine = sqlalchemy.create_engine(url, poolclass=sqlalchemy.NullPool)
    metadata = sqlalchemy.MetaData()

    def changes() -> list[str]:
        with engine.connect() as connection:
            found = compare_metadata(MigrationContext.configure(connection), metadata)
        return [str(change[0]) for change in found]

    assert changes() == ["remove_table"] * 2
    code = block(PAGE, "python", "sqlalchemy").replace("from models import Base", "")
    exec(code, {"Base": type("Base", (), {"metadata": metadata})})
    assert changes() == []
    metadata.drop_all(engine)
    metadata.create_all(engine)
    assert_fence_works(client, db)


def test_drizzle_generates_working_tables_once(
    database: Database, client: Client, tmp_path: Path
) -> None:
    code = block(PAGE, "ts", "pgTable")
    if database.dialect == "mysql":
        code = code.replace(", { withTimezone: true }", "").replace("timestamp", "datetime")
        code = code.replace("pgTable", "mysqlTable").replace("pg-core", "mysql-core")
    (tmp_path / "schema.ts").write_text(code)
    (tmp_path / "node_modules").symlink_to(SOURCES / "node_modules")
    command = ["node_modules/.bin/drizzle-kit", "generate", "--schema=schema.ts"]
    command += [f"--dialect={database.dialect}"]
    for expected in ("2 tables", "No schema changes"):
        assert expected in subprocess.check_output(command, cwd=tmp_path, text=True, timeout=TIMEOUT)
    db = database.create("drizzle")
    db.query("DROP TABLE quorlock_fences, quorlock_done")
    (migration,) = tmp_path.glob("drizzle/*.sql")
    for statement in migration.read_text().split("--> statement-breakpoint"):
        db.query(statement)
    assert_fence_works(client, db)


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


def test_deleting_a_jobs_row_lets_only_that_job_commit_again(
    any_database: Database, client: Client
) -> None:
    db = any_database.create("one_row")
    for job in ("payment:42", "payment:43"):
        commit_fence(client, db, job, done=job)
    statement = block(PAGE, "sql", "sha256")
    if db.dialect == "mysql":
        name = "LEFT(SHA2('payment:42', 256), 32)"
        statement = statement[: statement.index("left(")] + name
    db.query(statement)
    commit_fence(client, db, "payment:42", done="payment:42")
    with pytest.raises(AlreadyDoneError):
        commit_fence(client, db, "payment:43", done="payment:43")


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


@pytest.mark.parametrize(("snapshot", "balance"), [(None, 89), ("off", 90)])
def test_mysql_example_retries_an_outdated_snapshot(
    innodb: Database, client: Client, snapshot: str | None, balance: int
) -> None:
    assert debit_with_an_old_snapshot(innodb.create(f"example_{snapshot}"), client, snapshot) == balance


def test_mysql_example_retries_after_mariadb_has_rejected_the_snapshot(
    mariadb: Database, client: Client
) -> None:
    # This is the default since MariaDB 11.6.2.
    setting = "SET innodb_snapshot_isolation = ON"
    assert debit_with_an_old_snapshot(mariadb.create("example_isolation"), client, None, setting) == 89


def debit_with_an_old_snapshot(db: Database, client: Client, snapshot: str | None, *setup: str) -> Any:
    db.query("CREATE TABLE accounts AS SELECT 7 AS id, 100 AS balance")
    names: dict[str, Any] = {}
    exec(block(PAGE, "python", "is_retry").replace('"mysql"', f'"mysql", snapshot={snapshot!r}'), names)
    with db.connect() as early, db.connect() as other:
        for statement in (*setup, "SELECT * FROM accounts"):
            early.cursor().execute(statement)
        for connection, amount in ((other, 1), (early, 10)):
            with client.mutex("account:7") as guard:
                names["debit"](guard, connection, 7, amount)
    return db.query("SELECT balance FROM accounts")[0][0]
