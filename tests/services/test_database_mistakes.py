"""Ordinary code around `guard.fence()` must not lose a payment silently, on real databases."""

from __future__ import annotations

import contextlib
import uuid
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from typing import TYPE_CHECKING, Any

import pymysql
import pytest
from celery import Celery
from quorlock import (
    AlreadyDoneError,
    Client,
    ConfigError,
    Guard,
    InvalidArgumentError,
    LeaseLostError,
    LockContendedError,
)
from quorlock.integrations._rules._jobs import FIELD
from quorlock.integrations.celery import locked_task

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from databases import Database


def bank(server: Database) -> Database:
    """Creates a database with two accounts of 100 and no payments."""
    db = server.create(f"mistakes_{uuid.uuid4().hex}")
    db.query("CREATE TABLE payments (id INT)")
    db.query("CREATE TABLE accounts (id INT PRIMARY KEY, balance INT)")
    db.query("INSERT INTO accounts VALUES (1, 100), (2, 100)")
    return db


@pytest.fixture
def client() -> Iterator[Client]:
    with Client([f"memory://{uuid.uuid4().hex}"]) as client:
        yield client


def paid(db: Database) -> list[int]:
    return [number for (number,) in db.query("SELECT id FROM payments ORDER BY id")]


def balances(db: Database) -> list[int]:
    return [balance for (balance,) in db.query("SELECT balance FROM accounts ORDER BY id")]


def pay(client: Client, db: Database, number: int) -> None:
    with client.mutex("a") as guard, db.connect() as connection:
        guard.fence(connection.cursor().execute, dialect=db.dialect, done=f"pay:{number}")
        connection.cursor().execute(f"INSERT INTO payments VALUES ({number})")
        connection.commit()


def withdraw(connection: Any, account: int, suffix: str = "") -> None:
    cursor = connection.cursor()
    cursor.execute(f"SELECT balance FROM accounts WHERE id = {account} {suffix}")
    cursor.execute(f"UPDATE accounts SET balance = {cursor.fetchone()[0] - 1} WHERE id = {account}")


def debit(client: Client, db: Database, account: int) -> None:
    with client.mutex(f"account:{account}") as guard, db.connect() as connection:
        guard.fence(connection.cursor().execute, dialect=db.dialect)
        withdraw(connection, account)
        connection.commit()


@pytest.mark.parametrize("repeat", [0, 4, 9])
def test_repeat_that_is_caught_inside_the_transaction_keeps_the_other_writes(
    repeat: int, any_database: Database, client: Client
) -> None:
    db = bank(any_database)
    pay(client, db, repeat)
    with client.mutex("a") as guard, db.connect() as connection:
        for number in range(10):
            with contextlib.suppress(AlreadyDoneError):
                guard.fence(connection.cursor().execute, dialect=db.dialect, done=f"pay:{number}")
                connection.cursor().execute(f"INSERT INTO payments VALUES ({number})")
        connection.commit()
    assert paid(db) == list(range(10))


def test_caught_repeat_still_stores_the_token(any_database: Database, client: Client) -> None:
    db = bank(any_database)
    pay(client, db, 1)
    with client.mutex("a") as guard, db.connect() as connection:
        with pytest.raises(AlreadyDoneError):
            guard.fence(connection.cursor().execute, dialect=db.dialect, done="pay:1")
        connection.commit()
        assert db.query("SELECT token FROM quorlock_fences") == [(guard.fencing_token,)]


def test_retried_batch_that_stops_at_a_repeat_fails(any_database: Database, client: Client) -> None:
    db, faults = bank(any_database), [3]
    app = Celery(broker="memory://", set_as_current=False)

    def payroll() -> None:
        for number in range(10):
            if number in faults:
                raise ConnectionError(faults.pop())
            pay(client, db, number)

    batch = app.task(payroll, base=locked_task(client, key="job"), shared=False)
    assert isinstance(batch.apply().result, ConnectionError)
    assert (type(batch.apply().result), paid(db)) == (AlreadyDoneError, [0, 1, 2])


def test_id_can_be_tested_without_recording_it(any_database: Database, client: Client) -> None:
    db, calls = bank(any_database), 0
    for _ in range(5):
        with contextlib.suppress(AlreadyDoneError):
            with client.mutex("a") as guard, db.connect() as connection:
                guard.fence(connection.cursor().execute, dialect=db.dialect, unless_done="pay:1")
                connection.commit()
            calls += 1
            pay(client, db, 1)
    assert (calls, paid(db)) == (1, [1])


def test_token_from_the_future_names_the_clock(any_database: Database, client: Client) -> None:
    db = bank(any_database)
    pay(client, db, 1)
    db.query("UPDATE quorlock_fences SET token = token + 28800000000")
    with pytest.raises(LeaseLostError, match=r"clock.*delete the rows of quorlock_fences"):
        pay(client, db, 2)


def test_number_of_statements(any_database: Database, client: Client) -> None:
    db, counts = bank(any_database), []
    statements: list[str] = []

    def execute(sql: str) -> None:
        statements.append(sql)
        connection.cursor().execute(sql)

    for options in ({}, {}, {"done": "a"}, {"unless_done": "b"}):
        statements.clear()
        with client.mutex("a") as guard, db.connect() as connection:
            guard.fence(execute, dialect=db.dialect, **options)
            connection.commit()
        counts.append(len(statements))
    assert counts == ([2, 2, 4, 4] if db.dialect == "postgresql" else [7, 7, 8, 8])


@pytest.mark.parametrize("history", ["first use", "earlier holder", "same holder"])
def test_fence_rejects_an_outdated_snapshot(history: str, innodb: Database, client: Client) -> None:
    db = bank(innodb)
    if history == "earlier holder":
        debit(client, db, 1)
    with db.connect() as late:
        with client.mutex("account:1") as previous, db.connect() as connection:
            if history == "same holder":
                previous.fence(connection.cursor().execute, dialect="mysql")
                connection.commit()
            late.cursor().execute("SELECT * FROM payments")
            previous.fence(connection.cursor().execute, dialect="mysql")
            connection.commit()
        with client.mutex("account:1") as guard:
            # Only a new transaction has a new snapshot.
            for _ in range(2):
                with pytest.raises(LockContendedError, match="retry") as error:
                    guard.fence(late.cursor().execute, dialect="mysql")
                assert error.value.code == "QUORLOCK_CONTENDED"
            late.rollback()
            guard.fence(late.cursor().execute, dialect="mysql")


def test_fence_does_not_continue_after_its_function_has_rolled_back(
    innodb: Database, client: Client
) -> None:
    def execute(sql: str) -> None:
        try:
            late.cursor().execute(sql)
        except pymysql.Error:
            late.rollback()
            raise

    db = bank(innodb)
    with db.connect() as late:
        execute("SELECT * FROM payments")
        execute("INSERT INTO payments VALUES (1)")
        debit(client, db, 1)
        with client.mutex("account:1") as guard, pytest.raises(LockContendedError):
            guard.fence(execute, dialect="mysql")


@pytest.mark.parametrize(
    "start", ["SELECT * FROM payments", "START TRANSACTION WITH CONSISTENT SNAPSHOT"]
)
@pytest.mark.parametrize("account", [1, 2])
def test_multi_resource_fence_checks_each_resource(
    account: int, start: str, innodb: Database, client: Client
) -> None:
    db = bank(innodb)
    with db.connect() as late:
        late.cursor().execute(start)
        debit(client, db, account)
        with client.multi(["account:1", "account:2"]) as guard, pytest.raises(LockContendedError):
            guard.fence(late.cursor().execute, dialect="mysql")


def test_stale_holder_with_an_outdated_snapshot_is_not_asked_to_retry(
    innodb: Database, client: Client
) -> None:
    db = bank(innodb)
    with client.mutex("account:1") as stale, db.connect() as late:
        late.cursor().execute("SELECT * FROM payments")
        with db.connect() as connection:
            stale.fence(connection.cursor().execute, dialect="mysql")
            connection.cursor().execute("UPDATE quorlock_fences SET token = token + 1")
            connection.commit()
        with pytest.raises(LeaseLostError):
            stale.fence(late.cursor().execute, dialect="mysql")


@pytest.mark.parametrize(
    ("isolation", "options", "suffix"),
    [("REPEATABLE READ", {"snapshot": "off"}, "FOR UPDATE"), ("READ COMMITTED", {}, "")],
)
def test_current_read_works_after_an_earlier_query(
    isolation: str, options: dict[str, str], suffix: str, innodb: Database, client: Client
) -> None:
    db = bank(innodb)
    for _ in range(2):
        with db.connect() as late:
            late.cursor().execute(f"SET TRANSACTION ISOLATION LEVEL {isolation}")
            late.cursor().execute("SELECT * FROM payments")
            debit(client, db, 1)
            with client.mutex("account:1") as guard:
                guard.fence(late.cursor().execute, dialect="mysql", **options)
                withdraw(late, 1, suffix)
                late.commit()
    assert balances(db) == [96, 100]


@pytest.mark.parametrize("reads_first", [True, False])
def test_transfer_retries_only_if_its_snapshot_is_outdated(
    reads_first: bool, innodb: Database, client: Client
) -> None:
    def begin() -> None:
        first.fence(execute, dialect="mysql")
        execute("INSERT INTO payments VALUES (1)")
        withdraw(connection, 1, "" if reads_first else "FOR UPDATE")

    db = bank(innodb)
    debit(client, db, 1)
    with client.mutex("account:1") as first, db.connect() as connection:
        execute = connection.cursor().execute
        begin()
        debit(client, db, 2)
        with client.mutex("account:2") as second:
            if reads_first:
                with pytest.raises(LockContendedError, match="retry"):
                    second.fence(execute, dialect="mysql")
                connection.rollback()
                begin()
            second.fence(execute, dialect="mysql")
            withdraw(connection, 2)
            connection.commit()
    assert (balances(db), paid(db)) == ([98, 98], [1])


def run_with_ticket_and_key(client: Client, job: Callable[[], None]) -> None:
    """Runs `job` with a ticket for account 1, and with account 2 as its key."""
    app = Celery(broker="memory://", set_as_current=False)
    task = app.task(job, base=locked_task(client, key="account:2"), shared=False)
    ticket = client.mutex("account:1").acquire().detach()
    task.apply(headers={FIELD: ticket.encode()}).get()


@pytest.mark.parametrize("account", [1, 2], ids=["ticket", "key"])
def test_job_with_a_ticket_and_a_key_checks_both_locks(
    account: int, innodb: Database, client: Client
) -> None:
    def job() -> None:
        with pytest.raises(LockContendedError):
            Guard.current().fence(late.cursor().execute, dialect="mysql")
        Guard.current().fence(late.cursor().execute, dialect="mysql", snapshot="off")
        withdraw(late, account, "FOR UPDATE")
        late.commit()

    db = bank(innodb)
    with db.connect() as late:
        late.cursor().execute("SELECT * FROM payments")
        debit(client, db, account)
        run_with_ticket_and_key(client, job)
    assert balances(db)[account - 1] == 98


def test_job_with_a_ticket_and_a_key_starts_no_snapshot(innodb: Database, client: Client) -> None:
    def job() -> None:
        with db.connect() as connection:
            Guard.current().fence(connection.cursor().execute, dialect="mysql")
            db.query("UPDATE accounts SET balance = 50")
            withdraw(connection, 1)
            connection.commit()

    db = bank(innodb)
    for account in (1, 2):
        debit(client, db, account)
    run_with_ticket_and_key(client, job)
    assert balances(db) == [49, 50]


def test_repeat_in_a_job_with_a_ticket_and_a_key_stores_both_tokens(
    any_database: Database, client: Client
) -> None:
    def job() -> None:
        with db.connect() as connection:
            with pytest.raises(AlreadyDoneError):
                Guard.current().fence(connection.cursor().execute, dialect=db.dialect, done="pay:1")
            connection.commit()

    db = bank(any_database)
    pay(client, db, 1)
    run_with_ticket_and_key(client, job)
    assert db.query("SELECT count(*) FROM quorlock_fences WHERE token > 0") == [(3,)]


@pytest.mark.parametrize("is_first", [True, False], ids=["first statement", "first use of the name"])
def test_fence_starts_no_snapshot(is_first: bool, innodb: Database, client: Client) -> None:
    db = bank(innodb)
    with db.connect() as connection:
        if is_first:
            debit(client, db, 1)
        else:
            connection.cursor().execute("INSERT INTO payments VALUES (1)")
        with client.mutex("account:1") as guard:
            guard.fence(connection.cursor().execute, dialect="mysql")
            debit(client, db, 2)
            withdraw(connection, 2)
            connection.commit()
    assert balances(db)[1] == 98


def test_snapshot_that_a_fence_started_is_an_error_in_a_later_fence(
    innodb: Database, client: Client
) -> None:
    db = bank(innodb)
    debit(client, db, 1)
    with client.mutex("account:1") as first, db.connect() as connection:
        connection.cursor().execute("INSERT INTO payments VALUES (1)")
        first.fence(connection.cursor().execute, dialect="mysql")
        debit(client, db, 2)
        with client.mutex("account:2") as second, pytest.raises(LockContendedError):
            second.fence(connection.cursor().execute, dialect="mysql")


def test_check_locks_no_rows_of_other_locks(innodb: Database, client: Client) -> None:
    db, names = bank(innodb), [f"row:{number}" for number in range(64)]
    debit(client, db, 1)
    for _ in range(2):
        with client.multi(names) as guard, db.connect() as connection, db.connect() as other:
            connection.cursor().execute("SELECT * FROM payments")
            guard.fence(connection.cursor().execute, dialect="mysql")
            other.cursor().execute("SET innodb_lock_wait_timeout = 1")
            with client.multi(["account:1", uuid.uuid4().hex]) as unrelated:
                unrelated.fence(other.cursor().execute, dialect="mysql")
                other.commit()
            connection.commit()


def test_check_needs_no_other_privileges(mysql: Database, client: Client) -> None:
    db, user = bank(mysql), uuid.uuid4().hex
    db.query(f"CREATE USER '{user}'")
    db.query(f"GRANT SELECT, INSERT, UPDATE ON {db.name}.* TO '{user}'")
    debit(client, replace(db, user=user), 1)
    assert balances(db) == [99, 100]


@pytest.mark.parametrize("scope", ["SESSION", ""], ids=["session", "transaction"])
@pytest.mark.parametrize("isolation", ["REPEATABLE READ", "SERIALIZABLE"])
def test_new_lock_names_do_not_deadlock_after_an_earlier_query(
    isolation: str, scope: str, innodb: Database, client: Client
) -> None:
    db = bank(innodb)

    def work(thread: int) -> None:
        with db.connect() as connection:
            for number in range(thread * 25, thread * 25 + 25):
                connection.cursor().execute(f"SET {scope} TRANSACTION ISOLATION LEVEL {isolation}")
                connection.cursor().execute("SELECT * FROM accounts")
                with client.mutex(f"order:{number}") as guard:
                    guard.fence(connection.cursor().execute, dialect="mysql", done=f"pay:{number}")
                    connection.cursor().execute(f"INSERT INTO payments VALUES ({number})")
                    connection.commit()

    with ThreadPoolExecutor(8) as pool:
        list(pool.map(work, range(8)))
    assert paid(db) == list(range(200))


def test_translated_errors_are_recognised(innodb: Database, client: Client) -> None:
    db = bank(innodb)
    pay(client, db, 1)
    with client.mutex("a") as guard, db.connect(autocommit=True) as connection:
        execute = connection.cursor().execute
        execute("SET lc_messages = 'es_ES'")
        with pytest.raises(InvalidArgumentError, match="outside a transaction"):
            guard.fence(execute, dialect="mysql")
        execute("BEGIN")
        with pytest.raises(InvalidArgumentError, match="dialect"):
            guard.fence(execute)
        with pytest.raises(AlreadyDoneError):
            guard.fence(execute, dialect="mysql", done="pay:1")
        execute("UPDATE quorlock_fences SET token = token + 1")
        with pytest.raises(LeaseLostError, match="newer holder"):
            guard.fence(execute, dialect="mysql")
        execute("UPDATE quorlock_fences SET token = token + 28800000000")
        with pytest.raises(LeaseLostError, match="clock"):
            guard.fence(execute, dialect="mysql")
        execute("DROP TABLE quorlock_fences")
        execute("BEGIN")
        with pytest.raises(ConfigError) as error:
            guard.fence(execute, dialect="mysql")
        assert "no existe" in str(error.value.__cause__)
