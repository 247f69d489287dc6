"""A Dramatiq worker that debits accounts in PostgreSQL. `worker.mjs` runs the same job in BullMQ."""

# The payments demo is on the import path only at run time.
# mypy: disable-error-code="import-not-found, no-untyped-call"

from __future__ import annotations

import logging
import os
import signal
import sys
import threading
from pathlib import Path
from typing import Any

import dramatiq
import psycopg
from dramatiq.brokers.redis import RedisBroker
from events import emit
from quorlock import AlreadyDoneError, Client, Guard
from quorlock.integrations.dramatiq import QuorlockMiddleware

TTL_MS = int(os.environ["TTL_MS"])
client = Client(os.environ["NODES"].split(","), ttl=TTL_MS / 1000, fencing="required")
# Redeliver a dead worker's messages within seconds instead of minutes.
broker = RedisBroker(url=os.environ["QUEUE"], heartbeat_timeout=2 * TTL_MS, maintenance_chance=100_000)
broker.add_middleware(QuorlockMiddleware(client), after=dramatiq.middleware.Retries)
dramatiq.set_broker(broker)
local = threading.local()


def stop_if_requested(payment: str, point: str) -> None:
    """Suspends this process if the campaign has requested a fault here. Each request fires once."""
    try:
        Path(os.environ["STOPS"], f"{payment} {point}").unlink()
    except FileNotFoundError:
        return
    emit("suspended", payment)
    signal.raise_signal(signal.SIGSTOP)


def fence(db: psycopg.Connection[Any], payment: str, *, writes: bool) -> None:
    """Fences the transaction, and reports rejections. The control only checks the lock."""

    def execute(sql: str) -> None:
        if writes:
            # The guard's own check has passed, so only the database can reject the write.
            stop_if_requested(payment, "before write")
        try:
            db.execute(sql)
        except psycopg.Error as error:
            if "_rejected_" in str(error):
                emit("already_done" if "quorlock_done" in sql else "stale_token", payment)
            raise

    if os.environ["FENCE"] == "on":
        Guard.current().fence(execute, done=payment if writes else None)
    else:
        Guard.current().check()
        execute("SELECT 1")


@dramatiq.actor(lock_key="{account}", max_retries=1000, min_backoff=100, max_backoff=500)
def debit(payment: str, account: str, cents: int, split: bool) -> None:
    """Debits the account. With `split`, the read and the write are in separate transactions."""
    if not hasattr(local, "db"):
        local.db = psycopg.connect(os.environ["DATABASE"], options=f"-c lock_timeout={TTL_MS}")
    db = local.db
    try:
        fence(db, payment, writes=not split)
        [balance] = db.execute("SELECT cents FROM accounts WHERE id = %s", [account]).fetchone()
        if split:
            db.commit()
            fence(db, payment, writes=True)
        db.execute("UPDATE accounts SET cents = %s WHERE id = %s", [balance - cents, account])
        db.execute("INSERT INTO charges VALUES (%s, %s, %s)", [payment, account, cents])
        stop_if_requested(payment, "before commit")
        db.commit()
    except AlreadyDoneError:
        # An earlier delivery has committed this payment, which is all of the job's work.
        return
    finally:
        db.rollback()
    emit("charged", payment)
    stop_if_requested(payment, "after commit")


logging.basicConfig(format="%(asctime)s %(name)s %(message)s")
# The campaign sends SIGTERM and also closes standard input, which starts the shutdown below.
signal.signal(signal.SIGTERM, signal.SIG_IGN)
broker.emit_after("process_boot")
worker = dramatiq.Worker(broker, worker_threads=4, worker_timeout=100)
worker.start()
emit("ready")
sys.stdin.read()
worker.stop()
client.close()
emit("closed")
