"""Blocks the table of the projects in examples/charge-once, as a migration does."""

from __future__ import annotations

import contextlib
import statistics
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from typing import TYPE_CHECKING

import pytest
from databases import running_pgbouncer
from payment_projects import add_payments, create_database
from payment_shop import QUICK_RETRIES, resolve
from polling import wait_until
from servers import free_port
from test_charge_once import for_projects, shop, write

if TYPE_CHECKING:
    from pathlib import Path

    from databases import Database
    from payment_shop import Shop

__all__ = ["shop"]

OLDEST_WAIT = """SELECT coalesce(max(date_part('epoch', now() - query_start)), 0), count(*)
    FROM pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock'"""
WAITING = """SELECT pid, query_start, query FROM pg_stat_activity
    WHERE datname = current_database() AND wait_event_type = 'Lock'"""


def test_server_cancels_an_abandoned_query(postgresql: Database, tmp_path: Path) -> None:
    db = create_database(postgresql, tmp_path.name)
    with running_pgbouncer(db, tmp_path) as pooled, db.connect() as migration:
        migration.execute("LOCK payments")
        with contextlib.closing(pooled.connect()) as client:
            client.pgconn.send_query(b"SELECT FROM payments")
            wait_until("the query waits", db.blocked_statements)
        wait_until("the query is cancelled", lambda: not db.blocked_statements())


@pytest.mark.full_load
@pytest.mark.parametrize("route", ["direct", "pgbouncer"])
@for_projects()
def test_index_build_leaves_no_query_behind_and_loses_no_alert(shop: Shop, route: str) -> None:
    db = shop.database
    write(shop, QUICK_RETRIES[shop.name])
    with contextlib.ExitStack() as stack:
        if route == "pgbouncer":
            pooled = stack.enter_context(running_pgbouncer(db, shop.directory))
            shop.environment["DATABASE_URL"] = pooled.url
        shop.start_webhook(free_port())
        shop.serve("scheduler", "worker")
        shop.wait_for_ledger(3)
        threads = stack.enter_context(ThreadPoolExecutor())
        migration = stack.enter_context(db.connect())
        added = threading.Event()

        def block(_key: str) -> None:
            """Gives the worker, the webhook, the scheduler and resolve.py a write that must wait."""
            shop.provider.on_call = lambda key: None
            # The index build would also block the ANALYZE at the end of add_payments().
            assert added.wait(60)
            migration.execute(
                "UPDATE payments SET status = 'cancelled' WHERE id = 4;"
                "UPDATE payments SET status = 'unpaid', recorded = 0 WHERE id = 1;"
                "COMMIT; BEGIN; CREATE INDEX ON payments (customer)"
            )

        shop.provider.on_call = block
        add_payments(db, 4, 4)
        added.set()
        shop.wait_until("it is charged", lambda: "payment:4:1" in shop.provider.charges())
        script = threads.submit(resolve, shop.environment)
        # The build must outlast the programs' timeout of 10 seconds.
        samples, end = [], time.monotonic() + 13
        while time.monotonic() < end or not script.done():
            samples += db.query(OLDEST_WAIT)
            assert samples[-1][0] < 9, "a write has no lock timeout"
            time.sleep(0.2)
        assert 2 <= max(count for _, count in samples) <= 4
        assert script.result().returncode == 2
        assert "lock timeout" in script.result().stderr
        migration.commit()
        alerts = ("payment:4:1 was charged unexpectedly", "payment:1:1 is done, but still unpaid")
        shop.wait_until("both alerts are logged", lambda: all(each in shop.log() for each in alerts))
    paid = [f"payment:{row[0]}:{row[1]}" for row in shop.ledger() if row[2] == "paid"]
    assert shop.provider.charges() == paid


@pytest.mark.full_load
@for_projects("bullmq")
def test_saturated_pgbouncer_adds_no_connections_while_reads_are_blocked(shop: Shop) -> None:
    db = shop.database
    write(shop, QUICK_RETRIES[shop.name])
    add_payments(db, 4, 60)
    with running_pgbouncer(db, shop.directory) as pooled, db.connect() as migration:
        shop.environment["DATABASE_URL"], shop.provider.delay = pooled.url, 1
        shop.serve("scheduler", "worker")
        shop.wait_for_ledger(1)
        migration.execute("LOCK payments")
        counts = []
        for _ in range(50):
            counts.append(db.query(OLDEST_WAIT)[0][1])
            time.sleep(0.5)
        # The pool has 2 connections. A replaced connection remains for up to 100 ms.
        assert statistics.median(counts) == 2, counts
        assert max(counts) <= 4, counts
        assert "Query read timeout" in shop.log()
        migration.commit()
        shop.wait_for_ledger(60)
    assert len(shop.provider.charges()) == 59  # One card is declined.


@pytest.mark.full_load
@pytest.mark.parametrize("route", ["direct", "pgbouncer"])
@for_projects()
def test_alter_table_leaves_no_abandoned_query_waiting(shop: Shop, route: str) -> None:
    def wait_until_ended(queries: set[tuple[object, ...]]) -> None:
        shop.wait_until("the waiting queries have ended", lambda: queries.isdisjoint(db.query(WAITING)))

    db = shop.database
    write(shop, QUICK_RETRIES[shop.name])
    with contextlib.ExitStack() as stack:
        if route == "pgbouncer":
            pooled = stack.enter_context(running_pgbouncer(db, shop.directory))
            shop.environment["DATABASE_URL"] = pooled.url
        shop.serve("scheduler", "worker")
        shop.wait_for_ledger(3)
        migration = stack.enter_context(db.connect())
        shop.provider.delay = 1
        add_payments(db, 4, 7)
        shop.wait_until("a payment is in progress", lambda: "payment:4:1" in shop.provider.calls)
        migration.execute("ALTER TABLE payments ADD note TEXT")
        # Reads have no lock timeout, so their callers abandon them after 10 seconds.
        shop.wait_until(
            "a read waits", lambda: any("record_" not in row[2] for row in db.query(WAITING))
        )
        for _ in range(2):
            shop.wait_until("a query waits", lambda: db.query(WAITING))
            wait_until_ended(set(db.query(WAITING)))
        migration.commit()
        shop.wait_for_ledger(7)
    assert len(shop.provider.charges()) == 6  # One card is declined.
