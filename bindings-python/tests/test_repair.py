# mypy: ignore-errors
"""The repairs in docs/operations/stuck-lock.md, while a scheduler and workers run.

Set `REPAIR_PAYMENTS=5000` for a larger run.
"""

from __future__ import annotations

import contextlib
import json
import os
import queue
import sqlite3
import subprocess
import sys
import threading
from collections import Counter
from concurrent.futures import ThreadPoolExecutor

import pytest
from polling import wait_until
from quorlock import Client, LockContendedError
from servers import Servers

DAY = 24 * 60 * 60
WORKERS = 4
PAYMENTS = int(os.environ.get("REPAIR_PAYMENTS", "60"))


def quorlock(*arguments):
    command = [sys.executable, "-m", "quorlock", *arguments]
    return subprocess.run(command, capture_output=True, text=True, check=False)


class Shop:
    """The recipe of docs/tasks/charge-once.md, with SQLite and a queue in memory."""

    def __init__(self, client, urls, payments):
        self.client, self.urls, self.payments = client, urls, payments
        self.jobs = queue.Queue()
        self.stopped = threading.Event()
        self.calls = Counter()
        self.statuses = Counter()
        # A worker takes one permit for each job, so that a test can keep jobs in the queue.
        self.permits = threading.Semaphore(0)
        self.db_lock = threading.Lock()
        self.db = sqlite3.connect(":memory:", check_same_thread=False, isolation_level=None)
        self.db.executescript(quorlock("schema", "--dialect=sqlite").stdout)
        self.db.execute("CREATE TABLE ledger (payment INT)")

    def ledger(self):
        with self.db_lock:
            return sorted(payment for (payment,) in self.db.execute("SELECT payment FROM ledger"))

    def publish_unpaid(self):
        unpaid = set(range(self.payments)).difference(self.ledger())
        rows = [(self.client.once(f"payment:{payment}", DAY), payment) for payment in unpaid]
        results = self.client.publish_many(rows, lambda *job: self.jobs.put(job), ticket_ttl=DAY)
        self.statuses = Counter(result.status for result in results)

    def schedule(self):
        while not self.stopped.wait(self.payments / 5000):
            self.publish_unpaid()

    def charge(self, guard, payment):
        self.calls[payment] += 1
        with self.db_lock, self.db:
            self.db.execute("BEGIN")
            guard.fence(self.db.execute, dialect="sqlite", done=guard.resource)
            self.db.execute("INSERT INTO ledger VALUES (?)", (payment,))

    def work(self):
        while self.permits.acquire() and (job := self.jobs.get()) is not None:
            ticket, payment = job
            try:
                self.client.handle(ticket, lambda guard, payment=payment: self.charge(guard, payment))
            except LockContendedError:
                self.jobs.put(job)
                self.permits.release()
            finally:
                self.jobs.task_done()

    def run_freely(self):
        self.permits.release(1000 * self.payments)

    def repair(self, subcommand):
        """Repeats the command while it reports names that are left, as the runbook says."""
        changed, code = 0, 75
        while code == 75:
            flags = ["--prefix=payment:", "--yes", "--json", "--nodes", ",".join(self.urls)]
            ran = quorlock(subcommand, *flags)
            assert ran.returncode in (0, 75), ran
            changed, code = changed + json.loads(ran.stdout)["changed"], ran.returncode
        return changed

    def wait_for_queue(self, length):
        wait_until("the jobs have finished", lambda: self.jobs.unfinished_tasks == length, 300)

    def wait_until_paid(self):
        wait_until("every payment is recorded", lambda: len(self.ledger()) >= self.payments, 300)
        self.wait_for_queue(0)
        assert self.ledger() == list(range(self.payments))


@pytest.fixture
def shop():
    with (
        Servers(3) as servers,
        Client(servers.urls, ttl=60) as client,
        ThreadPoolExecutor(WORKERS + 1) as pool,
    ):
        shop = Shop(client, servers.urls, PAYMENTS)
        shop.publish_unpaid()
        tasks = [pool.submit(shop.schedule), *(pool.submit(shop.work) for _ in range(WORKERS))]
        yield shop
        shop.stopped.set()
        shop.run_freely()
        for _ in range(WORKERS):
            shop.jobs.put(None)
        for task in tasks:
            task.result()
        shop.db.close()


def test_lost_queue(shop):
    """The broker loses two thirds of its jobs, and delivers the others during and after the repair."""
    third = shop.payments // 3
    for _ in range(2 * third):
        shop.jobs.get_nowait()
        shop.jobs.task_done()
    shop.permits.release(third // 2)

    assert shop.repair("free-queued") >= 2 * third
    shop.run_freely()
    shop.wait_until_paid()
    assert set(shop.calls.values()) == {1}


def test_restored_database(shop):
    """The database loses the second third of the payments, while the last third is still queued."""
    third = shop.payments // 3
    with contextlib.closing(sqlite3.connect(":memory:")) as backup:
        for source, target, recorded in (shop.db, backup, third), (backup, shop.db, 2 * third):
            shop.permits.release(third)
            shop.wait_for_queue(shop.payments - recorded)
            with shop.db_lock:
                source.backup(target)
    wait_until("the scheduler skips the lost payments", lambda: shop.statuses["done"] == third, 300)
    shop.run_freely()

    assert shop.repair("forget") >= 2 * third
    shop.wait_until_paid()
    assert sum(calls > 1 for calls in shop.calls.values()) >= third
