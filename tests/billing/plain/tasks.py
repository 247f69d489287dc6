"""The Celery worker without Quorlock. A conditional UPDATE records each payment once."""

import os
import time

import psycopg
from celery import Celery

DATABASE_URL = os.environ["DATABASE_URL"]
DUE = "SELECT amount FROM payments WHERE id = %s AND attempt = %s AND status = 'unpaid'"
RECORD = "UPDATE payments SET status = %s WHERE id = %s AND attempt = %s AND status = 'unpaid'"
app = Celery(broker="redis://127.0.0.1:6379")
app.conf.update(task_acks_late=True, task_reject_on_worker_lost=True, worker_prefetch_multiplier=1)


def call_provider(amount: int, key: str) -> str:
    """Simulates a payment provider, which charges each idempotency key at most once."""
    print(f"charging {key}")
    if key == "payment:3:1":
        return "declined"
    with psycopg.connect(DATABASE_URL) as db:
        db.execute("INSERT INTO provider_charges VALUES (%s, %s) ON CONFLICT DO NOTHING", (key, amount))
    time.sleep(3)
    return "paid"


@app.task  # type: ignore[untyped-decorator]  # Celery has no types
def charge(payment: int, attempt: int) -> None:
    """Charges and records a payment, unless the payment is already recorded."""
    with psycopg.connect(DATABASE_URL, autocommit=True) as db:
        due = db.execute(DUE, (payment, attempt)).fetchone()
    if due:
        status = call_provider(due[0], key=f"payment:{payment}:{attempt}")
        with psycopg.connect(DATABASE_URL) as db:
            if db.execute(RECORD, (status, payment, attempt)).rowcount:
                db.execute("INSERT INTO ledger VALUES (%s, %s, %s)", (payment, due[0], status))
