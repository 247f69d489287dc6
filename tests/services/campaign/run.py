"""Sends payments through Dramatiq and BullMQ into PostgreSQL under faults, and prints a JSON audit.

`test_campaign.py` runs this program, because the demo's module names collide with those of the tests.
"""

# The payments demo is on the import path only at run time.
# mypy: disable-error-code="import-not-found, no-untyped-call"

from __future__ import annotations

import argparse
import contextlib
import json
import queue
import random
import signal
import sys
import time
from collections import Counter
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

import dramatiq
import psycopg
import redis
from demo.process import Process
from demo.servers import Servers, ping
from dramatiq.brokers.redis import RedisBroker

if TYPE_CHECKING:
    from collections.abc import Callable

HERE = Path(__file__).resolve().parent
COMMANDS = {
    "python": [sys.executable, str(HERE / "worker.py")],
    "node": ["node", str(HERE / "worker.mjs")],
}
OTHER = {"python": "node", "node": "python"}
ACCOUNTS = [f"account-{number}" for number in range(500)]
# A fifth of the payments compete for these accounts.
BUSY_ACCOUNTS = ACCOUNTS[:5]
OPENING_CENTS = 1_000_000_000
TTL_MS = 1000
# The next fault waits until at most this many payments are still uncharged.
BACKLOG = 150
# A wait fails after this many seconds without a new charge, so a lost job cannot hang the campaign.
TIMEOUT = 120


class Campaign:
    """Publishes the payments, and injects and counts the faults."""

    def __init__(self, options: argparse.Namespace, servers: Any, stack: contextlib.ExitStack) -> None:
        self.counts: Counter[str] = Counter()
        self.payments: dict[str, tuple[str, int]] = {}
        self.servers, self.random = servers, random.Random(47)
        self.events: queue.Queue[tuple[str, dict[str, Any]]] = queue.Queue()
        self.seen: Counter[tuple[str, str]] = Counter()
        self.suspended: dict[str, str] = {}
        self.bullmq_jobs = self.batch = 0
        self.broker = RedisBroker(url=servers.queue_url)
        self.stops = options.directory / "stops"
        self.stops.mkdir()
        self.db = stack.enter_context(psycopg.connect(options.database, autocommit=True))
        self.db.execute("CREATE TABLE accounts (id TEXT PRIMARY KEY, cents INT)")
        # No unique constraint: only the fence prevents a second charge.
        self.db.execute("CREATE TABLE charges (payment TEXT, account TEXT, cents INT)")
        self.db.execute("INSERT INTO accounts SELECT unnest(%s::TEXT[]), %s", [ACCOUNTS, OPENING_CENTS])
        environment = {
            "NODES": ",".join(servers.node_urls),
            "QUEUE": servers.queue_url,
            "DATABASE": options.database,
            "STOPS": str(self.stops),
            "TTL_MS": str(TTL_MS),
            "FENCE": "off" if options.control else "on",
        }
        commands = {f"{language}-{n}": COMMANDS[language] for n in (1, 2) for language in COMMANDS}
        self.workers = list(commands)
        self.processes = {
            name: Process(name, command, options.directory / f"{name}.log", self.events, environment)
            for name, command in {
                **commands,
                "publisher": ["node", str(HERE / "publisher.mjs")],
            }.items()
        }
        for process in self.processes.values():
            stack.callback(process.kill)
            process.start()
        self.wait(
            "the processes to start", lambda: all(self.seen[name, "ready"] for name in self.processes)
        )

    def wait(self, what: str, condition: Callable[[], object]) -> None:
        """Records events until the condition is true. Fails if a process exits unexpectedly."""
        deadline = time.monotonic() + TIMEOUT
        while True:
            while not self.events.empty():
                name, event = self.events.get()
                self.seen[name, event["e"]] += 1
                if event["e"] == "suspended":
                    self.suspended[event["o"]] = name
                elif event["e"] == "charged":
                    deadline = time.monotonic() + TIMEOUT
                self.bullmq_jobs = event.get("jobs", self.bullmq_jobs)
            if condition():
                return
            for name, process in self.processes.items():
                if not process.is_running and not process.killed:
                    raise RuntimeError(f"{name} exited unexpectedly:\n{process.log_tail()}")
            if time.monotonic() > deadline:
                raise TimeoutError(f"timed out waiting for {what}")
            time.sleep(0.05)

    def expect(self, name: str, event: str, action: Callable[[], object]) -> None:
        """Calls `action`, and waits for the next such event from the named process."""
        before = self.seen[name, event]
        action()
        self.wait(f"{name} to report {event}", lambda: self.seen[name, event] > before)

    def charged(self, pattern: str = "%") -> int:
        """Counts the charged payments whose ID matches the SQL pattern."""
        sql = "SELECT count(DISTINCT payment) FROM charges WHERE payment LIKE %s"
        return int(self.db.execute(sql, [pattern]).fetchall()[0][0])

    def pay(self, *languages: str, account: str = "", stop: str = "") -> str:
        """Publishes one payment once for each of `languages`. Its worker suspends itself at `stop`."""
        payment, cents = f"payment-{len(self.payments)}", self.random.randint(1, 10_000)
        is_busy = self.random.random() < 0.2
        account = account or self.random.choice(BUSY_ACCOUNTS if is_busy else ACCOUNTS)
        self.payments[payment] = (account, cents)
        split = bool(stop) or self.random.random() < 0.5
        job = {"payment": payment, "account": account, "cents": cents, "split": split}
        if stop:
            (self.stops / f"{payment} {stop}").touch()
        for language in languages:
            if language == "node":
                self.processes["publisher"].send(job)
            else:
                self.broker.enqueue(dramatiq.Message("default", "debit", (), job, {}))
        if len(languages) > 1:
            self.counts[f"duplicates: {' and '.join(sorted(languages))}"] += 1
        return payment

    def load(self, payments: int) -> None:
        """Publishes payments to both queues. Every fifth payment is delivered twice."""
        for _ in range(payments):
            first = self.random.choice(list(COMMANDS))
            second = [self.random.choice(list(COMMANDS))] if len(self.payments) % 5 == 0 else []
            self.pay(first, *second)

    def suspend(self, language: str, point: str) -> tuple[str, Any]:
        """Suspends a worker at `point`, under load. Returns the account and the worker."""
        payment = self.pay(language, stop=point)
        self.load(self.batch)
        self.wait(f"{payment} to reach {point!r}", lambda: payment in self.suspended)
        return self.payments[payment][0], self.processes[self.suspended[payment]]

    def pause_before_write(self, language: str) -> None:
        """Pauses a worker after its read, until the other language has debited the same account."""
        account, worker = self.suspend(language, "before write")
        rival = self.pay(OTHER[language], account=account)
        self.wait(f"{rival} to be charged", lambda: self.charged(rival))
        worker.signal(signal.SIGCONT)
        self.counts[f"pauses: {language}, before write"] += 1

    def pause_anywhere(self) -> None:
        """Pauses a random worker for longer than the TTL, possibly inside its transactions."""
        worker = self.processes[self.random.choice(self.workers)]
        self.load(self.batch)
        worker.signal(signal.SIGSTOP)
        time.sleep(1.5 * TTL_MS / 1000)
        worker.signal(signal.SIGCONT)
        self.counts["pauses: anywhere"] += 1

    def kill(self, language: str, point: str) -> None:
        """Kills a worker at `point`, and starts its replacement."""
        _, worker = self.suspend(language, point)
        worker.kill()
        self.counts[f"kills: {language}, {point}"] += 1
        if language == "node":
            # The jobs that the worker had delayed would otherwise return after 30 s or more.
            self.processes["publisher"].send("promote")
        self.expect(worker.name, "ready", worker.start)

    def deploy(self) -> None:
        """Shuts down and replaces all workers, one at a time."""
        for name in self.workers:
            worker = self.processes[name]
            self.load(self.batch // len(self.workers))
            worker.killed = True
            self.expect(name, "closed", worker.terminate)
            worker.close(TIMEOUT)
            self.expect(name, "ready", worker.start)
        self.counts["rolling deployments"] += 1

    def stall_majority(self) -> None:
        """Stalls three of the five lock servers for longer than the TTL."""
        self.load(self.batch)
        with contextlib.ExitStack() as stack:
            for server in self.random.sample(self.servers.locks, 3):
                server.pause()
                stack.callback(server.resume)
                self.counts["server stalls"] += not ping(server.url, 0.1)
            time.sleep(1.2 * TTL_MS / 1000)

    def restart_server(self) -> None:
        """Kills a lock server and restarts it without its data."""
        self.load(self.batch)
        server = self.random.choice(self.servers.locks)
        with redis.Redis.from_url(server.url) as connection:
            connection.set("campaign", "before the restart")
            server.restart_empty()
        with redis.Redis.from_url(server.url) as connection:
            self.counts["server restarts"] += not connection.exists("campaign")

    def is_drained(self) -> bool:
        """Returns whether both queues are empty. A job that has failed permanently still counts."""
        self.expect("publisher", "counted", partial(self.processes["publisher"].send, "count"))
        counts = self.broker.client.pipeline()
        for name in ("default", "default.DQ", "default.XQ"):
            counts.hlen(f"dramatiq:{name}.msgs")
        return not self.bullmq_jobs and not any(counts.execute())

    def run(self, payments: int, rounds: int, control: bool) -> None:
        """Publishes `payments` payments in total, spread over the faults, and waits for their jobs."""
        faults: list[Callable[[], None]] = [partial(self.pause_before_write, name) for name in COMMANDS]
        if not control:
            faults += [self.restart_server, self.pause_anywhere]
            faults += [
                partial(self.kill, name, f"{at} commit") for at in ("before", "after") for name in OTHER
            ]
            faults += [self.stall_majority, self.deploy]
        faults *= rounds
        for pair in (("python", "python"), ("node", "node"), ("python", "node")):
            self.pay(*pair)
        for number, fault in enumerate(faults):
            # A fault publishes up to two payments in addition to its batch.
            self.batch = (payments - len(self.payments)) // (len(faults) - number) - 2
            self.wait("the backlog to shrink", lambda: len(self.payments) - self.charged() <= BACKLOG)
            fault()
            progress = f"{self.charged()} of {payments} charged, fault {number + 1} of {len(faults)}"
            print(time.strftime("%X"), progress, file=sys.stderr)
        self.load(payments - len(self.payments))
        self.wait("all payments to be charged", lambda: self.charged() == payments)
        self.wait("the queues to drain", self.is_drained)
        # A resumed worker can still be running a job that another worker has acknowledged.
        for name in self.workers:
            self.processes[name].killed = True
            self.expect(name, "closed", self.processes[name].terminate)

    def audit(self) -> dict[str, int]:
        """Compares the database with the published payments, and adds the counts of faults."""
        rows = self.db.execute("SELECT payment, account, cents FROM charges").fetchall()
        balances = self.db.execute("SELECT id, cents FROM accounts").fetchall()
        published = Counter((payment, *terms) for payment, terms in self.payments.items())

        def inexact(charges: Any) -> int:
            expected = dict.fromkeys(ACCOUNTS, OPENING_CENTS)
            for _, account, cents in charges:
                expected[account] -= cents
            return sum(balance != expected[account] for account, balance in balances)

        counts = self.counts.copy()
        for (name, event), times in self.seen.items():
            if event in ("charged", "stale_token", "already_done"):
                counts[f"{event.replace('_', ' ')}: {name.split('-')[0]}"] += times
        return {
            "payments": len(self.payments),
            **dict(sorted(counts.items())),
            "lost": (published - Counter(rows)).total(),
            "charged twice": (Counter(rows) - published).total(),
            "inexact balances": inexact(published),
            "accounts with a lost update": inexact(rows),
        }


def main() -> None:
    """Runs the campaign. Prints the audit even if the campaign fails."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("database", help="URL of a PostgreSQL database with only Quorlock's tables")
    parser.add_argument("directory", type=Path, help="empty directory for logs and server data")
    parser.add_argument("payments", type=int, help="number of payments, at least 100 for each round")
    parser.add_argument("--rounds", type=int, default=1, help="how many times to inject each fault")
    parser.add_argument("--control", action="store_true", help="use the lock without the fence")
    options = parser.parse_args()
    with contextlib.ExitStack() as stack:
        servers = stack.enter_context(
            contextlib.closing(Servers(HERE.parents[2], options.directory, [], None))
        )
        campaign = Campaign(options, servers, stack)
        try:
            campaign.run(options.payments, options.rounds, options.control)
        finally:
            print(json.dumps(campaign.audit(), indent=2))


if __name__ == "__main__":
    main()
