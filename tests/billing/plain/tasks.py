"""The Celery worker without Quorlock. It uses the example project's database and provider."""

import database
import provider
from celery import Celery
from settings import BROKER_URL

app = Celery(broker=BROKER_URL)
app.conf.update(
    task_acks_late=True,
    task_reject_on_worker_lost=True,
    worker_prefetch_multiplier=1,
    task_default_queue="payments",
)


@app.task  # type: ignore[untyped-decorator]  # Celery has no types
def charge(payment: int, attempt: int) -> None:
    """Charges and records a payment. One statement records it, so no transaction is needed."""
    due = database.start_attempt(payment, attempt)
    if due is None:
        return
    status = provider.charge(due, key=f"payment:{payment}:{attempt}")
    database.record_result(database.Result(payment, attempt, due.amount, status))
