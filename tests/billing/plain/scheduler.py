"""The Celery scheduler without Quorlock. A `due` column delays the next job of a payment."""

import logging
import time

import database
from tasks import charge

REPUBLISH_SECONDS = 600
CLAIM = """
    UPDATE payments SET due = now() + %s * interval '1 second'
    WHERE id IN (
        SELECT id FROM payments WHERE status = 'unpaid' AND due <= now() FOR UPDATE SKIP LOCKED
    )
    RETURNING id, attempt
"""

while True:
    try:
        due = database.query(CLAIM, REPUBLISH_SECONDS)
        for job in due:
            charge.apply_async(args=job)
    except Exception:
        logging.exception("publishing failed, and will be retried")
    time.sleep(5)
