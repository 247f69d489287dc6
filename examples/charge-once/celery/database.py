"""Reads and writes payments. schema.sql has the tables and the two functions."""

import logging
import sys
from typing import Any, NamedTuple

import psycopg
from names import name_of
from psycopg_pool import ConnectionPool
from settings import DATABASE_URL

TIMEOUT = 10  # In seconds.
# PgBouncer in transaction mode can reject prepared statements.
OPTIONS: dict[str, Any] = {"autocommit": True, "prepare_threshold": None, "connect_timeout": TIMEOUT}
SCHEMA = "SELECT 'start_attempt'::regproc, 'record_result'::regproc FROM payments, ledger LIMIT 0"


class Connection(psycopg.Connection):
    """Fails if the database hangs. The pool then replaces the connection."""

    def wait(self, gen: Any, interval: float = 0.1, timeout: float | None = TIMEOUT) -> Any:
        """Waits for a reply. By default, psycopg waits forever."""
        return super().wait(gen, interval, timeout)


pool = ConnectionPool(
    DATABASE_URL, connection_class=Connection, min_size=1, max_size=10, open=False, kwargs=OPTIONS
)


class UnknownResultError(Exception):
    """The card may have been charged, and a retry could charge it again."""


class Payment(NamedTuple):
    """The values that the provider needs."""

    amount: int
    customer: str
    payment_method: str


class Result(NamedTuple):
    """The provider's result for one attempt: `paid`, `declined`, `pending` or `rejected`."""

    payment: object
    attempt: int
    amount: int
    status: str


def check_schema() -> None:
    """Exits unless the database is ready. It avoids the pool, so the process can fork afterwards."""
    try:
        with Connection.connect(DATABASE_URL, **OPTIONS) as db:
            db.execute(SCHEMA)
    except psycopg.Error as error:
        sys.exit(f"DATABASE_URL must name a database that has schema.sql loaded: {error}")


def query(sql: str, *values: object) -> list[tuple[Any, ...]]:
    """Commits one statement, and returns its rows."""
    pool.open()  # A pool does not survive a fork, so each process opens it on first use.
    with pool.connection(TIMEOUT) as db:
        return db.execute(sql, values).fetchall()


def update(sql: str, *values: object) -> bool:
    """Returns whether a statement changed a row. It cannot commit after its caller has timed out."""
    pool.open()
    with pool.connection(TIMEOUT) as db, db.transaction():
        db.execute("SET LOCAL lock_timeout = '3s'")
        return db.execute(sql, values).rowcount > 0


def start_attempt(payment: object, attempt: int) -> Payment | None:
    """Returns the payment, or `None` if it is no longer unpaid. Raises an error if it is unknown."""
    rows = query("SELECT amount, customer, payment_method FROM start_attempt(%s, %s)", payment, attempt)
    if not rows and query("SELECT id FROM payments WHERE id = %s AND status = 'unknown'", payment):
        raise UnknownResultError(f"{name_of(payment, attempt)} has an unknown result. Run resolve.py")
    return Payment(*rows[0]) if rows else None


def record_result(result: Result) -> None:
    """Records a result, unless it is already recorded."""
    if query("SELECT record_result(%s, %s, %s, %s)", *result) == [(True,)]:
        logging.error("%s was charged unexpectedly", name_of(result.payment, result.attempt))
