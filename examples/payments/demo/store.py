"""The ledger's tables in SQLite or PostgreSQL, and the fencing token check."""

from __future__ import annotations

import sqlite3
import threading
from typing import Any

TABLES = (
    """CREATE TABLE quorlock_demo_payments (
        order_id TEXT PRIMARY KEY,
        attempt INT NOT NULL DEFAULT 1,
        job TEXT NOT NULL)""",
    """CREATE TABLE quorlock_demo_fences (
        order_id TEXT PRIMARY KEY,
        token BIGINT NOT NULL,
        begun BIGINT NOT NULL)""",
    """CREATE TABLE quorlock_demo_charges (
        order_id TEXT NOT NULL,
        worker TEXT NOT NULL,
        token BIGINT NOT NULL,
        amount_cents BIGINT NOT NULL)""",
)

# The fencing check, as one atomic statement: reject a token smaller than the order's stored token. Without
# locks, every token is 0, so nothing is rejected.
CHECK_FENCING_TOKEN = """INSERT INTO quorlock_demo_fences AS known (order_id, token, begun) VALUES (?, ?, ?)
    ON CONFLICT (order_id) DO UPDATE SET token = excluded.token, begun = known.begun + excluded.begun
    WHERE known.token <= excluded.token"""


class Store:
    """Stores payments and charges. It checks fencing tokens, but deliberately does not deduplicate charges.

    Accepts an SQLite or PostgreSQL connection. Both have `execute`, `commit` and `rollback`.
    """

    def __init__(self, connection: Any, placeholder: str) -> None:
        self._connection = connection
        self._placeholder = placeholder
        self._mutex = threading.Lock()

    def clear(self) -> None:
        """Drops and recreates the tables."""
        with self._mutex:
            for name in ("quorlock_demo_payments", "quorlock_demo_fences", "quorlock_demo_charges"):
                self._execute(f"DROP TABLE IF EXISTS {name}")
            for table in TABLES:
                self._execute(table)
            self._connection.commit()

    def add(self, order: str, job: str) -> None:
        """Stores an unpaid payment with the data for its job, unless the order is already stored."""
        with self._mutex:
            sql = "INSERT INTO quorlock_demo_payments (order_id, job) VALUES (?, ?) ON CONFLICT DO NOTHING"
            self._execute(sql, (order, job))
            self._connection.commit()

    def unpaid(self) -> list[tuple[int, str]]:
        """Returns the attempt number and the job's data of each payment that has no charge."""
        with self._mutex:
            charged = "SELECT order_id FROM quorlock_demo_charges"
            sql = f"SELECT attempt, job FROM quorlock_demo_payments WHERE order_id NOT IN ({charged})"
            rows = self._execute(sql).fetchall()
            self._connection.commit()
        return rows

    def begin(self, order: str, token: int) -> tuple[str, int]:
        """Begins a payment. Returns its state (`open`, `charged` or `stale`) and the attempt count."""
        with self._mutex:
            accepted = self._check_token(order, token, 1)
            sql = "SELECT begun FROM quorlock_demo_fences WHERE order_id = ?"
            begun = self._execute(sql, (order,)).fetchone()[0]
            sql = "SELECT count(*) FROM quorlock_demo_charges WHERE order_id = ?"
            charged = self._execute(sql, (order,)).fetchone()[0]
            self._connection.commit()
        return ("stale" if not accepted else "charged" if charged else "open", begun)

    def charge(self, order: str, token: int, worker: str, amount_cents: int) -> bool:
        """Records the charge. Returns false if the fencing token is stale."""
        with self._mutex:
            accepted = self._check_token(order, token, 0)
            if accepted:
                sql = "INSERT INTO quorlock_demo_charges VALUES (?, ?, ?, ?)"
                self._execute(sql, (order, worker, token, amount_cents))
            self._connection.commit()
        return accepted

    def charges(self) -> dict[str, int]:
        """Returns the number of charges per order."""
        with self._mutex:
            sql = "SELECT order_id, count(*) FROM quorlock_demo_charges GROUP BY order_id"
            counted = dict(self._execute(sql).fetchall())
            self._connection.commit()
        return counted

    def _check_token(self, order: str, token: int, begun: int) -> bool:
        return self._execute(CHECK_FENCING_TOKEN, (order, token, begun)).rowcount == 1

    def _execute(self, sql: str, values: tuple = ()):
        try:
            return self._connection.execute(sql.replace("?", self._placeholder), values)
        except Exception:
            self._connection.rollback()
            raise


def open_store(where: str) -> Store:
    """Opens the store at a `postgresql://` URL or in an SQLite file."""
    if where.startswith(("postgresql://", "postgres://")):
        import psycopg

        return Store(psycopg.connect(where, connect_timeout=5), "%s")
    connection = sqlite3.connect(where, check_same_thread=False)
    connection.execute("PRAGMA journal_mode = WAL")
    connection.execute("PRAGMA synchronous = NORMAL")
    return Store(connection, "?")
