"""The scheduler as a periodic task: `celery -A beat beat`, with `celery -A beat worker`."""

import database
from quorlock.integrations.celery import locked_task
from scheduler import has_room, publish_page
from tasks import app, client

app.conf.beat_schedule = {
    "billing": {"task": "beat.publish", "schedule": 5, "options": {"expires": 60}}
}


@app.task(base=locked_task(client, key="billing-pass", when_held="skip"))
def publish() -> None:
    """Publishes up to ten pages, starting after the previous run's last page."""
    [(after,)] = database.query("SELECT after FROM billing_cursor")
    # Never wait for room here: this task occupies a process that must also charge the payments.
    for _ in range(10):
        if not has_room():
            return
        after = publish_page(after)
        database.query("UPDATE billing_cursor SET after = %s RETURNING after", after)
        if after is None:
            return
