"""Runs an incident with one scheduler and one worker. Counts of passes and crashes end the run."""

from __future__ import annotations

import signal
from typing import TYPE_CHECKING, Any

import oracles
from processes import TIMEOUT
from run import Run, StalledError, count_jobs, count_settled

if TYPE_CHECKING:
    from collections.abc import Iterator

    from databases import Database
    from loads import Incident
    from run import Result

#: The run ends after this many consecutive passes without a job: one minute at the default interval.
IDLE_PASSES = 12
#: `crashing` ends after this many crashes since the last payment became due.
CRASHES = 8
#: In `crashing`, the passes until a killed worker restarts, and the new payments in each pass.
RESTART_PASSES, DUE_PER_PASS = 3, 3
_DRAIN_BULLMQ = """
const queue = new (require('bullmq').Queue)('payments', { connection: { url: process.env.BROKER_URL } })
queue.drain().then(() => queue.close())
"""


class IncidentRun(Run):
    """One run of an incident, with Quorlock or with the plain recipe."""

    load: Incident
    #: The pass in which the last payment became due.
    _due_pass = 0

    def _pay(self, connection: Any, broker: Any, _locks: Any) -> None:
        connection.execute("UPDATE payments SET status = 'later' WHERE id > %s", [self.load.affected])
        self._app.serve("scheduler")
        self._wait("payments are queued", lambda: count_jobs(broker), self.load.affected)
        if self.load.crashing:
            self._pay_between_crashes(connection)
            return
        self._next_pass()
        # The scheduler waits during the fault, so both recipes lose exactly the same jobs.
        (self.directory / "hold").touch()
        self._wait("schedulers are waiting", (self.directory / "held").exists, 1)
        if self.load.name in ("drained", "flushed"):
            self._delete_jobs(broker)
        else:
            self._discard_jobs(broker)
        self._make_due(connection, self.load.payments)
        (self.directory / "hold").unlink()
        self._pay_until_idle(connection, broker)

    def _delete_jobs(self, broker: Any) -> None:
        """Deletes the queued jobs, and then starts the worker."""
        if self.load.name == "flushed":
            _, scheduler = self._app.services[0]
            scheduler.kill()
            self._lose_queue(broker)
        elif self.queue == "bullmq":
            self._app.start(["node", "--eval", _DRAIN_BULLMQ]).wait(TIMEOUT)
        else:
            broker.delete("payments")  # This is what `celery purge` does.
        assert count_jobs(broker) == 0, f"{self.name} has not deleted its jobs"
        self._app.serve("worker")

    def _discard_jobs(self, broker: Any) -> None:
        """Lets a faulty worker consume the queued jobs, and then repairs or replaces the worker."""
        fault, jobs = self.directory / self.load.name, count_jobs(broker)
        fault.touch()
        self._app.serve("worker")
        self._wait("jobs are discarded", lambda: jobs - count_jobs(broker), jobs)
        if self.load.name == "deployment":
            _, worker = self._app.services.pop()
            worker.terminate()
            worker.wait(TIMEOUT)
            fault.unlink()
            self._app.serve("worker")
        else:
            # Celery's broker briefly omits a job that a worker is fetching.
            self._wait("payments are discarded", self._count_ended, self.load.affected)
            fault.unlink()
        has_run = any(each.ran_at for each in self._history.read().deliveries())
        assert not has_run, f"the faulty worker of {self.name} has run a payment"

    def _count_ended(self) -> int:
        payments = self._history.read().payments.values()
        return sum(any(each.outcome for each in payment.deliveries) for payment in payments)

    def _pay_until_idle(self, connection: Any, broker: Any) -> None:
        """Returns when all payments are paid, or the scheduler has stopped publishing the rest."""
        idle_since, settled = self._due_pass, 0

        def progress() -> int:
            nonlocal idle_since, settled
            passes, before, settled = self._history.read().passes, settled, count_settled(connection)
            if settled > before or count_jobs(broker):
                idle_since = passes
            return self.load.payments if passes - idle_since >= IDLE_PASSES else settled

        self._wait("payments are settled", progress, self.load.payments)

    def _pay_between_crashes(self, connection: Any) -> None:
        """Adds payments from the first crash on. Returns when all are paid, or after `CRASHES`."""
        load, history, command = self.load, self._history, self._app.command("worker")
        worker = self._app.start(command)
        self._wait("workers have crashed", lambda: worker.poll() is not None, 1)
        due, last_crash, passes_down = load.affected, 1 + CRASHES, 0
        while count_settled(connection) < len(load.payable) and len(history.kills) < last_crash:
            if due < load.payments:
                due, last_crash = due + DUE_PER_PASS, len(history.kills) + CRASHES
                self._make_due(connection, due)
            if (history.passes - self._due_pass) * load.poll_seconds > CRASHES * load.lifetime:
                raise StalledError(f"stalled: payments are unpaid after {CRASHES} lifetimes")
            self._next_pass()
            passes_down += worker.poll() is not None
            if passes_down > RESTART_PASSES:
                assert worker.returncode == -signal.SIGKILL, f"{command} has failed"
                worker, passes_down = self._app.start(command), 0

    def _make_due(self, connection: Any, last: int) -> None:
        sql = "UPDATE payments SET status = 'unpaid' WHERE status = 'later' AND id <= %s"
        connection.execute(sql, [last])
        self._due_pass = self._history.read().passes

    def _next_pass(self) -> None:
        history = self._history.read()
        self._wait("passes have ended", lambda: history.read().passes, history.passes + 1)

    def _finish(self, connection: Any, broker: Any, *, drains: bool) -> None:
        # The crashing job never leaves the queue.
        super()._finish(connection, broker, drains=drains and not self.load.crashing)

    def _patience(self) -> float:
        return 2 * TIMEOUT + IDLE_PASSES * self.load.poll_seconds

    def _count_jobs(self, result: Result) -> None:
        super()._count_jobs(result)
        # A deleted job has no event, so it would count as still queued.
        result.deliveries, result.most_queued = len(self._history.deliveries()), None
        result.passes = self._history.passes - self._due_pass

    def _oracles(self, database: Database) -> list[Iterator[str]]:
        is_delayed = (self.queue, self.load.name) in {*oracles.KNOWN_LOSSES, *oracles.KNOWN_DELAYS}
        return [
            oracles.recorded_once(self.load, database, self.load.affected if is_delayed else 0),
            oracles.no_false_alarm((self.directory / "output").read_text()),
        ]
