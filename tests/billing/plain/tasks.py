"""The Celery worker without Quorlock. A conditional UPDATE records each payment once."""

import os
import time

import psycopg
from celery import Celery

DATABASE_URL = os.environ["DATABASE_URL"]
app = Celery(broker="redis://127.0.0.1:6379")
app.conf.update(task_acks_late=True, task_reject_on_worker_lost=True, worker_prefetch_multiplier=1)


def call_provider(amount: int, idempotency_key: str) -> None:
    """Simulates a payment provider, which ignores a key that it has seen before."""
    with psycopg.connect(DATABASE_URL) as db:
        sql = "INSERT INTO provider_charges VALUES (%s, %s) ON CONFLICT DO NOTHING"
        db.execute(sql, (idempotency_key, amount))
    time.sleep(3)


@app.task  # type: ignore[untyped-decorator]  # Celery has no types
def charge(payment: int, amount: int) -> None:
    """Charges and records a payment, unless the payment is already recorded."""
    key = f"charge:{payment}"
    with psycopg.connect(DATABASE_URL) as db:
        sql = "SELECT 1 FROM payments WHERE id = %s AND status = 'unpaid'"
        is_unpaid = db.execute(sql, (payment,)).fetchone()
    if is_unpaid:
        print(f"started payment {payment}")
        call_provider(amount, idempotency_key=key)
        with psycopg.connect(DATABASE_URL) as db:
            sql = "UPDATE payments SET status = 'paid' WHERE id = %s AND status = 'unpaid'"
            if db.execute(sql, (payment,)).rowcount:
                db.execute("INSERT INTO ledger VALUES (%s, %s)", (payment, amount))
        print(f"finished payment {payment}")
