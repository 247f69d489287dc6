"""Runs the rounds of one contender. Its processes last for the whole row."""

from __future__ import annotations

import contextlib
import os
import signal
import time
from typing import TYPE_CHECKING

import usage
from contender import DBOS, PG_BOSS
from payment_projects import add_payments
from stand_in import read_charges, running_provider

if TYPE_CHECKING:
    from contender import Contender
    from programs import Packages
    from speed_rows import Row

#: The number of paid rows at the start. PostgreSQL would scan a small table instead of its index.
OLD_PAYMENTS = 5000
#: The database records the end of a round, so this interval does not affect the rate.
POLL_SECONDS = 0.1
#: The time in which a worker acknowledges its last jobs.
SETTLE_SECONDS = 0.05
#: DBOS fills its slots only when it polls, so with one slot per process it would mostly wait.
PYTHON_DBOS_THREADS = 10


class Rounds:
    """A running contender, and its measurements. `stack` stops its processes."""

    def __init__(
        self, app: Contender, row: Row, packages: Packages, stack: contextlib.ExitStack
    ) -> None:
        self._app, self._row, self._payments = app, row, 0
        #: Payments per second in each round.
        self.rates: list[float] = []
        self._cpu_seconds: dict[str, float] = {}
        self._gate: int | None = None
        stack.callback(self._open_gate)
        stack.callback(app.close)
        provider = stack.enter_context(running_provider(app, row.provider_ms / 1000))
        add_payments(app.database, -OLD_PAYMENTS, -1)
        app.connection.execute("UPDATE payments SET status = 'paid'")
        app.connection.execute("VACUUM ANALYZE payments")
        os.mkfifo(app.directory / "gate")
        app.concurrency = row.slots
        app.write_programs(packages, _changes(app, row))
        # Python runs one thread at a time, so DBOS gets as many processes as Celery.
        is_python_dbos = (app.language, app.label) == ("python", DBOS)
        app.environment["SLOTS"] = str(PYTHON_DBOS_THREADS if is_python_dbos else row.slots)
        workers = [app.start_worker().pid for _ in range(row.slots if is_python_dbos else 1)]
        backend = app.connection.execute("SELECT pg_backend_pid()").fetchone()[0]
        self._pids = {
            "worker": workers,
            "scheduler": [app.start_scheduler().pid],
            "Redis": [usage.server_pid(app.server)],
            "PostgreSQL": [usage.parent_of(backend)],
            "provider": [provider],
        }
        app.wait_until("the scheduler is idle", self._hold_gate)
        self._signal_polling_workers(signal.SIGSTOP)

    def run(self, payments: int, *, is_warm_up: bool = False) -> None:
        """Times new payments from the scheduler's query to the last ledger row, and verifies them."""
        app = self._app
        add_payments(app.database, self._payments + 1, self._payments + payments)
        self._payments += payments
        self._signal_polling_workers(signal.SIGCONT)
        time.sleep(SETTLE_SECONDS)
        before, began = self._read_cpu(), time.time()
        self._open_gate()
        app.wait_until("all payments are recorded", self._has_finished)
        app.wait_until("the scheduler is idle", self._hold_gate)
        time.sleep(SETTLE_SECONDS)
        self._signal_polling_workers(signal.SIGSTOP)
        after = self._read_cpu()
        app.verify(read_charges(app), self._payments)
        if not is_warm_up:
            self.rates.append(payments / (app.recorded_at() - began))
            for role, seconds in after.items():
                self._cpu_seconds[role] = self._cpu_seconds.get(role, 0) + seconds - before[role]

    def cpu_ms(self) -> dict[str, float]:
        """Returns each role's CPU time per payment, over all rounds."""
        payments = len(self.rates) * self._row.payments
        return {role: round(total * 1000 / payments, 2) for role, total in self._cpu_seconds.items()}

    def _has_finished(self) -> bool:
        time.sleep(POLL_SECONDS)
        sql = "SELECT max(id) IS NULL FROM payments WHERE status = 'unpaid'"
        return bool(self._app.connection.execute(sql).fetchone()[0])

    def _hold_gate(self) -> bool:
        """Returns whether the scheduler waits for a round. A pipe without a reader does not open."""
        with contextlib.suppress(OSError):
            self._gate = os.open(self._app.directory / "gate", os.O_WRONLY | os.O_NONBLOCK)
        return self._gate is not None

    def _open_gate(self) -> None:
        if self._gate is not None:
            os.close(self._gate)
            self._gate = None

    def _signal_polling_workers(self, number: signal.Signals) -> None:
        """Pauses or resumes DBOS, whose polling would take CPU time from the other contenders."""
        if self._app.label == DBOS:
            for pid in self._pids["worker"]:
                os.kill(pid, number)

    def _read_cpu(self) -> dict[str, float]:
        return {
            role: sum(usage.cpu_seconds(pid) + usage.children_cpu_seconds(pid) for pid in pids)
            for role, pids in self._pids.items()
        }


def _changes(app: Contender, row: Row) -> dict[str, str]:
    """Returns the changes that set the slots, and that replace the scheduler's sleep with the gate."""
    if app.language == "python":
        sleep = "time.sleep(5)"
        if app.label.startswith("Quorlock"):
            sleep = "time.sleep(0 if stopping.is_set() else 5)"
        return {sleep: "faults.wait_for_round()"}
    # A pool must not close its connections during the other contenders' turns.
    pools = ["new pg.Pool({"] + ["new PgBoss({"] * (app.label == PG_BOSS)
    return {pool: f"{pool} idleTimeoutMillis: 0," for pool in pools} | {
        "sleep(5_000)": "faults.waitForRound()",
        "concurrency: 10": f"concurrency: {row.slots}",
    }
