"""The worker: `celery -A tasks worker`."""

import database
import provider
from celery import Celery, signals
from names import name_of
from quorlock import Client
from quorlock.integrations.celery import locked_task
from settings import BROKER_URL, REDIS_URL

client = Client(REDIS_URL)
app = Celery(broker=BROKER_URL)
app.conf.update(
    task_acks_late=True,
    task_reject_on_worker_lost=True,
    worker_prefetch_multiplier=1,
    task_default_queue="payments",
)
if BROKER_URL.startswith("amqp"):
    # With other types, RabbitMQ 4 lets a few waiting retries block all payments.
    app.conf.update(
        task_default_queue_type="quorum",
        task_default_exchange_type="topic",
        task_create_missing_queue_type="quorum",
        task_create_missing_queue_exchange_type="topic",
    )
signals.worker_init.connect(lambda **_: database.check_schema(), weak=False)


@app.task(
    base=locked_task(client, unlocked="fail"),
    autoretry_for=(Exception,),
    dont_autoretry_for=(database.UnknownResultError,),
    max_retries=20,
    retry_backoff=10,
)
def charge(payment: int, attempt: int) -> None:
    """Charges one attempt at a payment, and records the result."""
    due = database.start_attempt(payment, attempt)
    if due is None:
        return
    status = provider.charge(due, key=name_of(payment, attempt))
    database.record_result(database.Result(payment, attempt, due.amount, status))
