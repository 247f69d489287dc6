"""Reads and writes payments. schema.sql has the tables and the two functions."""

import logging
import sys
from collections.abc import Generator
from contextlib import contextmanager
from typing import Any, NamedTuple

import psycopg
from psycopg_pool import ConnectionPool
from settings import DATABASE_URL

# PgBouncer in transaction mode can reject prepared statements.
OPTIONS: dict[str, Any] = {"autocommit": True, "prepare_threshold": None}
SCHEMA = """SELECT 'start_attempt'::regproc, 'record_result'::regproc
    FROM payments, ledger, quorlock_fences, quorlock_done LIMIT 0"""
pool = ConnectionPool(DATABASE_URL, min_size=1, max_size=10, open=False, kwargs=OPTIONS)


class Payment(NamedTuple):
    """The values that the provider needs."""

    amount: int
    customer: str
    payment_method: str


class Result(NamedTuple):
    """The provider's result for one attempt: `paid`, `declined` or `pending`."""

    payment: int
    attempt: int
    amount: int
    status: str


def check_schema() -> None:
    """Exits unless the database is ready. It avoids the pool, so the process can fork afterwards."""
    try:
        with psycopg.connect(DATABASE_URL, **OPTIONS) as db:
            db.execute(SCHEMA)
    except psycopg.Error as error:
        sys.exit(f"DATABASE_URL must name a database that has schema.sql loaded: {error}")


@contextmanager
def connection() -> Generator[psycopg.Connection, None, None]:
    """Borrows a connection that commits each statement outside a `transaction()` block."""
    pool.open()  # A pool does not survive a fork, so each process opens it on first use.
    with pool.connection() as db:
        yield db


def query(sql: str, *values: object) -> list[tuple[Any, ...]]:
    """Commits one statement, and returns its rows."""
    with connection() as db:
        return db.execute(sql, values).fetchall()


def start_attempt(payment: int, attempt: int) -> Payment | None:
    """Returns the payment, or `None` if it is no longer unpaid or the attempt's deadline has passed."""
    rows = query("SELECT amount, customer, payment_method FROM start_attempt(%s, %s)", payment, attempt)
    return Payment(*rows[0]) if rows else None


def record_result(db: psycopg.Connection, result: Result) -> None:
    """Records a result, unless it is already recorded."""
    if db.execute("SELECT record_result(%s, %s, %s, %s)", result).fetchone() == (True,):
        logging.error("payment:%d:%d was charged unexpectedly", result.payment, result.attempt)
