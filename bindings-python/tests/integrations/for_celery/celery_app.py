"""The Celery application of the tests."""

from __future__ import annotations

import deeds
from celery import Celery
from quorlock import Guard
from quorlock.integrations.celery import LockedTask, locked_task

client = deeds.blocking_client()
app = Celery(broker=deeds.BROKER)
app.conf.update(
    broker_connection_retry_on_startup=True,
    task_ignore_result=True,
    worker_hijack_root_logger=False,
    task_acks_late=True,
)


@app.task(base=locked_task(client, busy_delay=0.5, expired="fail"), bind=True)
def job(self: LockedTask, kind: str) -> None:
    try:
        deeds.work(kind, Guard.current())
    except OSError as error:
        raise self.retry(exc=error, countdown=0.2) from error


@app.task(
    base=locked_task(client, when_held="skip"),
    autoretry_for=(OSError,),
    retry_kwargs={"countdown": 0.2, "max_retries": 2},
)
def relocking(kind: str) -> None:
    deeds.work(kind, Guard.current())


@client.locked("audit")
def audit(task: LockedTask) -> None:
    """Retries from under a lock of its own."""
    raise task.retry(countdown=0.1)


@app.task(base=locked_task(client), bind=True)
def audited(self: LockedTask) -> None:
    deeds.tell(f"begun audited under {Guard.current().resource}")
    if self.request.retries == 0:
        audit(self)
    deeds.tell("done audited")


@app.task(base=locked_task(client))
def nested(depth: str) -> None:
    deeds.tell(f"begun nested {depth} under {Guard.current().resource}")
    if depth == "outer":
        nested("inner")
