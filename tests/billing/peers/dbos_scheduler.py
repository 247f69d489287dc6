"""The DBOS scheduler. DBOS runs each workflow ID once."""

import time

import database
from dbos import DBOSClient  # type: ignore[import-not-found]  # Only the benchmark installs DBOS.
from settings import DATABASE_URL

client = DBOSClient(system_database_url=DATABASE_URL)
while True:
    for payment, attempt in database.query("SELECT id, attempt FROM payments WHERE status = 'unpaid'"):
        name = f"payment:{payment}:{attempt}"
        options = {"workflow_name": "charge", "queue_name": "payments", "workflow_id": name}
        client.enqueue(options, payment, attempt)
    time.sleep(5)
