"""Publishes a job for each unpaid payment, one page at a time: `python scheduler.py`."""

import logging
import signal
import threading
import time

import database
from names import name_of
from quorlock import PublishError
from tasks import app, charge, client

PAGE = 1000
WEEK = 7 * 24 * 60 * 60
UNPAID = "SELECT id, attempt FROM payments WHERE status = 'unpaid'"
# The queue does not count the jobs that wait for a rate. A page is therefore empty, which ends the
# pass, if more than two pages of earlier payments have not started. A retrying payment has started.
BACKLOG = f"{UNPAID} AND started < attempt AND id <= %s ORDER BY id OFFSET {2 * PAGE}"
NEXT_PAGE = f"""{UNPAID} AND (id > %s OR %s::text IS NULL)
    AND NOT EXISTS ({BACKLOG}) ORDER BY id LIMIT {PAGE}"""
SET_UNKNOWN = """UPDATE payments
    SET status = 'unknown', started = attempt, started_at = coalesce(started_at, now())
    WHERE status = 'unpaid' AND id = %s AND attempt = %s"""
stopping = threading.Event()


def has_room() -> bool:
    """Returns whether less than one page of jobs is waiting. Delayed retries are not counted."""
    with app.pool.acquire(block=True) as broker:
        queue = app.amqp.queues["payments"](broker.default_channel)
        # `ensure` replaces the pooled connection if the broker has closed it.
        waiting: int = broker.ensure(queue, queue.queue_declare, max_retries=1)().message_count
    return waiting < PAGE


def wait_for_room() -> bool:
    """Waits until the queue has room. Returns `False` if the scheduler must stop first."""
    warn_at = time.monotonic() + 300
    while not stopping.is_set() and not has_room():
        time.sleep(0.2)
        if time.monotonic() >= warn_at:
            logging.warning("the payment queue has been full for 5 minutes")
            warn_at += 300
    return not stopping.is_set()


def publish_page(after: object) -> object:
    """Publishes the unpaid payments after an ID. Returns the last ID, or `None` after the last page."""
    rows = database.query(NEXT_PAGE, after, after, after)
    jobs = [(client.once(name_of(*row), WEEK), row) for row in rows]
    # The call skips queued, running and completed jobs.
    try:
        results = charge.lock_and_apply_many(jobs)
    except PublishError as error:
        # A failed row must not block the later pages. The next pass retries it.
        logging.warning("%s", error, exc_info=error.__cause__)
        results = error.results
    for row, result in zip(rows, results, strict=True):
        # An unpaid row would be charged again once Redis and the provider have forgotten its name.
        if result.status == "done" and database.update(SET_UNKNOWN, *row):
            logging.error("%s is done, but still unpaid. Run resolve.py", result.name)
    return rows[-1][0] if len(rows) == PAGE else None


def main() -> None:
    """Repeats passes over all unpaid payments, until SIGTERM or Ctrl+C."""
    database.check_schema()
    for number in (signal.SIGTERM, signal.SIGINT):
        signal.signal(number, lambda *_: stopping.set())
    print("the scheduler has started", flush=True)
    after = None
    while not stopping.is_set():
        try:
            if wait_for_room() and (after := publish_page(after)) is not None:
                continue
        except Exception:
            logging.exception("publishing failed, and will be retried")
        time.sleep(0 if stopping.is_set() else 5)
    client.close()
    database.pool.close()


if __name__ == "__main__":
    main()
