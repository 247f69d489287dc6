"""The DBOS worker. It uses the example project's database and provider.

Without the environment variable SLOTS, the queue has DBOS's defaults.
"""

import os
import signal

import database
import provider
from dbos import DBOS  # type: ignore[import-not-found]  # Only the benchmark installs DBOS.
from settings import DATABASE_URL


@DBOS.step(retries_allowed=True)  # type: ignore[untyped-decorator]
def pay(payment: int, attempt: int) -> database.Result | None:
    """Returns the provider's result. A retry of this step must check the attempt's deadline again."""
    due = database.start_attempt(payment, attempt)
    if due is None:
        return None
    status = provider.charge(due, key=f"payment:{payment}:{attempt}")
    return database.Result(payment, attempt, due.amount, status)


@DBOS.step(retries_allowed=True)  # type: ignore[untyped-decorator]
def record(result: database.Result) -> None:
    """Records a result with one statement."""
    database.record_result(result)


@DBOS.workflow(name="charge")  # type: ignore[untyped-decorator]
def charge(payment: int, attempt: int) -> None:
    """Charges and records a payment."""
    if (result := pay(payment, attempt)) is not None:
        record(result)


config = {"name": "shop", "system_database_url": DATABASE_URL, "enable_otlp": False}
if slots := int(os.environ.get("SLOTS", 0)):
    # Each of several processes needs a unique ID.
    config["executor_id"] = str(os.getpid())
DBOS(config=config)
DBOS.launch()
# A free slot stays empty until the next poll, which is once per second by default.
options = {"worker_concurrency": slots, "polling_interval_sec": 0.01} if slots else {}
DBOS.register_queue("payments", **options)
print("the worker is ready", flush=True)
signal.pause()
