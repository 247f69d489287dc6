"""Runs one load through one queue."""

from __future__ import annotations

import contextlib
import shutil
import time
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

import oracles
import redis
from history import History
from loads import JOB_ATTEMPTS, LATE_WORKERS, PROVIDER_OUTAGE, WORKERS
from payment_projects import Installation, Project
from processes import ROOT, TIMEOUT
from programs import install, kills
from servers import Servers
from stand_in import running_provider, store_charges

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from databases import Database
    from loads import Load
    from programs import Packages

#: A failing payment must run this many times, which needs a retry and a second job.
ATTEMPTS = JOB_ATTEMPTS + 1


@dataclass
class Result:
    """The measurements of a run."""

    paid: int = 0
    #: The number of killed processes.
    kills: int = 0
    #: In an incident, the scheduler's passes after the last payment became due.
    passes: int | None = None
    #: Includes one delivery for each job that is still queued.
    deliveries: int = 0
    most_queued: int | None = None
    requeues: int = 0
    #: The lock server's peak memory in bytes.
    memory: int = 0
    violations: list[str] = field(default_factory=list)


class StalledError(Exception):
    """The run has stopped making progress."""


def count_jobs(broker: Any) -> int:
    """Returns the number of waiting, delayed and running jobs in either queue."""
    counts = broker.pipeline().llen("payments").hlen("unacked").zcard("bull:payments:delayed")
    return sum(counts.llen("bull:payments:wait").llen("bull:payments:active").execute())


def count_settled(connection: Any) -> int:
    """Returns the number of paid and declined payments."""
    sql = "SELECT count(*) FROM payments WHERE status IN ('paid', 'declined')"
    return int(connection.execute(sql).fetchone()[0])


class Run:
    """One run, with separate servers and a separate database. A control runs the plain recipe."""

    def __init__(self, queue: str, load: Load, *, is_plain: bool = False) -> None:
        self.queue, self.load, self.is_plain = queue, load, is_plain
        self.name = f"{queue}-{load.name}{'-plain' if is_plain else ''}"
        self.directory = ROOT / "target/billing-logs" / self.name
        self._app = Project(Installation.in_clone(queue), self.directory)
        self._history = History(self.directory / "events")

    def execute(self, postgresql: Database, packages: Packages, *, drains: bool) -> Result:
        """Runs until all payments are settled. With `drains`, also delivers the remaining jobs."""
        shutil.rmtree(self.directory, ignore_errors=True)
        self.directory.mkdir(parents=True)
        result = Result()
        with contextlib.ExitStack() as stack:
            # Celery writes to its broker to receive a task, so only BullMQ shares the full server.
            is_shared = (self.queue, self.load.name) == ("bullmq", "full")
            servers = stack.enter_context(Servers(1 if is_shared else 2)).servers
            locks: Any = stack.enter_context(redis.Redis.from_url(servers[-1].url))
            broker = stack.enter_context(redis.Redis.from_url(servers[0].url))
            self._app.environment |= {"BROKER_URL": servers[0].url, "REDIS_URL": servers[-1].url}
            install(self._app, self.load, packages, is_plain=self.is_plain)
            stack.enter_context(running_provider(self._app, self.load.size.job_seconds))
            database = self._app.create_payments(postgresql, self.load.payments)
            connection = stack.enter_context(database.connect(autocommit=True))
            if self.is_plain:
                connection.execute("ALTER TABLE payments ADD due TIMESTAMPTZ NOT NULL DEFAULT now()")
            decline = "UPDATE payments SET payment_method = 'pm_card_visa_chargeDeclined'"
            connection.execute(f"{decline} WHERE id = ANY(%s)", [list(self.load.declined)])
            self._app.output = stack.enter_context((self.directory / "output").open("ab"))
            stack.callback(self._app.close)
            try:
                self._pay(connection, broker, locks)
                self._finish(connection, broker, drains=drains)
            except StalledError as error:
                result.violations.append(str(error))
            self._app.close()
            self._history.read().ended_at = time.monotonic()
            result.memory = locks.info("memory")["used_memory_peak"]
        self._count_jobs(result)
        result.paid = len(database.query("SELECT id FROM payments WHERE status = 'paid'"))
        result.kills = len(self._history.kills)
        if not self.is_plain:
            self._check(result, database)
        return result

    def _pay(self, connection: Any, broker: Any, locks: Any) -> None:
        """Applies the load, and returns when the last payment is settled."""
        load, history, workers = self.load, self._history, ["worker"] * WORKERS

        def settled() -> int:
            return count_settled(connection)

        def queued() -> int:
            return count_jobs(broker) if self.is_plain else self._count_queued(locks)

        # In `full`, the other payments become due while the server rejects new jobs.
        due = load.payments * 9 // 10 if load.name == "full" else load.payments
        connection.execute(f"UPDATE payments SET status = 'later' WHERE id > {due}")
        if load.name not in LATE_WORKERS:
            self._app.serve(*workers)
            self._wait("workers have started", lambda: history.read().ready_workers, WORKERS)
        self._app.serve("scheduler", "scheduler")
        if load.name in LATE_WORKERS:
            self._wait("payments are published", lambda: count_jobs(broker), 1)
            self._idle_until(time.monotonic() + LATE_WORKERS[load.name] * load.lifetime)
        if load.name == "outage":
            self._app.serve(*workers)
        if load.name == "provider":
            self._start_without_provider()
        if load.name == "full":
            self._wait("payments are queued", queued, due)
            self._app.serve(*workers)
            self._wait("workers have started", lambda: history.read().ready_workers, WORKERS)
            self._wait("payments are settled", settled, load.payments // 10)
            locks.config_set("maxmemory", 1)
            connection.execute("UPDATE payments SET status = 'unpaid' WHERE status = 'later'")
            self._wait("payments are settled on the full server", settled, load.payments * 7 // 10)
            locks.config_set("maxmemory", 0)
        if load.name == "lost":
            self._wait("payments are settled", settled, load.payments // 4)
            self._lose_queue(broker)
        self._wait("payments are settled", settled, load.payments - len(load.failing))

    def _count_queued(self, locks: Any) -> int:
        """Returns the number of published payments, without those that a killed scheduler holds."""
        numbers = [number for number, each in self._history.read().payments.items() if each.jobs]
        return sum(int(locks.ttl(f"payment:{n}:1")) > 2 * self.load.scheduler_ttl for n in numbers)

    def _start_without_provider(self) -> None:
        """Starts the workers. Returns after the provider's outage, in which every payment fails."""

        def failed() -> int:
            return sum(
                any(each.outcome in ("retried", "failed") for each in payment.deliveries)
                for payment in self._history.read().payments.values()
            )

        (self.directory / "provider-down").touch()
        self._app.serve(*["worker"] * WORKERS)
        self._wait("payments have failed", failed, self.load.payments)
        self._idle_until(min(each.began for each in self._history.deliveries()) + PROVIDER_OUTAGE)
        (self.directory / "provider-down").unlink()

    def _idle_until(self, ends_at: float) -> None:
        while time.monotonic() < ends_at:
            self._app.restart_killed()
            time.sleep(0.05)

    def _lose_queue(self, broker: Any) -> None:
        # The events identify a job by its ID, so BullMQ's counter must not restart.
        broker.pipeline().flushall().set("bull:payments:id", 10**9).execute()
        self._history.lost_at = time.monotonic()

    def _finish(self, connection: Any, broker: Any, *, drains: bool) -> None:
        """Waits for the attempts of the failing payments, and for the jobs that remain."""

        def attempts() -> int:
            payments = self._history.read().payments
            counts = (
                sum(each.ran_at is not None for each in payments[number].deliveries)
                for number in self.load.failing
            )
            return sum(min(count, ATTEMPTS) for count in counts)

        self._wait("attempts of failing payments have run", attempts, ATTEMPTS * len(self.load.failing))
        planned = len(kills(self.load, is_plain=self.is_plain))
        self._wait("processes are killed", lambda: len(self._history.read().kills), planned)
        if drains:
            connection.execute("UPDATE payments SET status = 'cancelled' WHERE status = 'unpaid'")
            (self.directory / "draining").touch()
            remaining = count_jobs(broker)
            self._wait("remaining jobs have run", lambda: remaining - count_jobs(broker), remaining)

    def _wait(self, what: str, count: Callable[[], int], total: int) -> None:
        """Polls until `count()` reaches `total`. Only an increase of the count is progress."""
        patience = self._patience()
        most, deadline = 0, time.monotonic() + patience
        while (current := count()) < total:
            self._app.restart_killed()
            if current > most:
                most, deadline = current, time.monotonic() + patience
            if time.monotonic() > deadline:
                raise StalledError(f"stalled: {most} of {total} {what}")
            # Counting many rows takes CPU time from the workers.
            time.sleep(max(0.05, self.load.payments / 100_000))

    def _patience(self) -> float:
        """Returns the seconds without progress after which the run fails."""
        return TIMEOUT + 10 * self.load.lifetime

    def _count_jobs(self, result: Result) -> None:
        history, deliveries = self._history, self._history.deliveries()
        payments = history.payments.values()
        stays = [stay for payment in payments for stay in history.stays(payment)]
        result.deliveries = len(deliveries) + sum(left_at == history.ended_at for _, left_at in stays)
        result.most_queued = max(map(history.most_queued, payments), default=0)
        result.requeues = sum(delivery.outcome == "requeued" for delivery in deliveries)

    def _check(self, result: Result, database: Database) -> None:
        store_charges(self._app, database)
        for check in self._oracles(database):
            found = list(check)
            result.violations += found[:3] + [f"and {len(found) - 3} more"] * (len(found) > 3)

    def _oracles(self, database: Database) -> list[Iterator[str]]:
        checks = [
            oracles.recorded_once(self.load, database),
            oracles.runs_on_arrival(self.load, self._history),
            oracles.no_false_alarm((self.directory / "output").read_text()),
            oracles.few_copies(self.load, self._history),
        ]
        if self.load.name == "provider":
            checks.append(oracles.copies_wait_for_retries(self.load, self._history))
        if self.load.expires_tickets:
            checks.append(oracles.tickets_expired(self._history))
        return checks
