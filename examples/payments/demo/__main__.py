"""Runs payments through real queues and workers in three languages, with and without locks.

Starts five lock nodes, a queue server, two NestJS publishers, five workers (NestJS, Python and C)
and three replicas of a scheduled settlement job. Sends the orders while injecting failures.

Exit codes:
  0  With locks, every payment was charged exactly once, no customer had more than two
     concurrent payments, and the settlement job was completed once per scheduled time.
  1  One of these checks failed, or a server or worker failed.
  2  An argument or the orders file is invalid. Nothing was charged.
"""

from __future__ import annotations

import argparse
import shutil
import signal
import sys
import tempfile
from pathlib import Path

import report
import story
from cluster import Cluster, ClusterError
from comparison import side_by_side
from generate import SEED, generate
from orders import Order, OrdersError, read
from run import Run, Runner
from servers import ServerError, Servers, ping
from targets import Targets
from timeline import Timeline

ROOT = Path(__file__).resolve().parents[3]
QUICK_REQUESTS = 330
QUICK_PACE = 0.45


class UsageError(ValueError):
    """A command-line argument is invalid."""


def main() -> int:
    """Runs the demo and returns the exit code."""
    arguments = parse()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    if signal.getsignal(signal.SIGHUP) == signal.SIG_DFL:
        # Stop the child processes if the terminal closes. Only Linux kills them automatically.
        signal.signal(signal.SIGHUP, lambda *_: sys.exit(129))
    folder = Path(tempfile.mkdtemp(prefix="quorlock-payments-"))
    try:
        orders = orders_of(arguments)
        check(arguments)
        return demo(arguments, orders, folder)
    except (OrdersError, UsageError) as error:
        print(f"payments: {error}", file=sys.stderr)
        return 2
    except (ServerError, ClusterError) as error:
        print(f"payments: {error}", file=sys.stderr)
        return 1
    except KeyboardInterrupt:
        return 130
    finally:
        shutil.rmtree(folder, ignore_errors=True)


def parse() -> argparse.Namespace:
    """Parses the command line."""
    parser = argparse.ArgumentParser(
        prog="payments", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    add = parser.add_argument
    add(
        "--orders",
        type=Path,
        metavar="FILE",
        help="JSON Lines or CSV file of orders [default: generated orders]",
    )
    add("--seed", type=int, help=f"generate the orders from this random seed [default: {SEED}]")
    add(
        "--nodes",
        default="",
        metavar="URL,URL",
        help="use your lock nodes; the demo does not stop or pause them",
    )
    add("--queue", metavar="URL", help="use your queue server (redis://host:port)")
    add("--ledger", metavar="URL", help="postgresql:// URL of the ledger database [default: SQLite]")
    add("--quick", action="store_true", help="send only a few hundred orders (about 30 s per run)")
    add(
        "--out",
        type=Path,
        default=ROOT / "target/payments",
        help="directory for timeline.svg and report.txt [default: target/payments]",
    )
    add("--targets", type=Path, metavar="FILE", help="write the metrics addresses to FILE, for Prometheus")
    return parser.parse_args()


def orders_of(arguments: argparse.Namespace) -> list[Order]:
    """Reads or generates the orders to send."""
    if arguments.orders:
        if arguments.seed is not None:
            raise UsageError("--orders and --seed cannot be used together")
        orders = read(arguments.orders)
    else:
        rows = generate(SEED if arguments.seed is None else arguments.seed)
        orders = [Order(line=line, **row) for line, row in enumerate(rows, 1)]
    return orders[:QUICK_REQUESTS] if arguments.quick else orders


def check(arguments: argparse.Namespace) -> None:
    """Checks that the user's servers are reachable before any process starts."""
    from quorlock import Client, QuorlockError

    nodes = [url.strip() for url in arguments.nodes.split(",")] if arguments.nodes else []
    arguments.node_urls = nodes
    if nodes:
        try:
            with Client(nodes) as client:
                health = client.health()
        except QuorlockError as error:
            raise UsageError(f"--nodes: {error}") from error
        if not health.has_quorum:
            silent = [f"{node.node} ({node.fault})" for node in health.nodes if node.fault]
            raise UsageError(f"--nodes: no quorum. These nodes failed: {', '.join(silent)}")
    if arguments.queue is not None and not ping(arguments.queue):
        raise UsageError("--queue: no server responded. Pass redis://host:port, without a password")
    if arguments.ledger is not None:
        check_ledger(arguments.ledger)
    try:
        arguments.scrape_targets = Targets(arguments.targets) if arguments.targets else None
    except (OSError, ValueError) as error:
        raise UsageError(f"--targets: cannot write {arguments.targets}: {error}") from error


def check_ledger(url: str) -> None:
    """Raises UsageError unless the URL is a reachable PostgreSQL database."""
    if not url.startswith(("postgresql://", "postgres://")):
        raise UsageError("--ledger: must be a postgresql:// URL")
    try:
        import psycopg
    except ImportError as error:
        raise UsageError(
            "--ledger: psycopg is missing. Run: .venv/bin/pip install 'psycopg[binary]'"
        ) from error
    try:
        psycopg.connect(url, connect_timeout=5).close()
    except psycopg.Error as error:
        # Omit the driver's message, because it can contain the password.
        raise UsageError(f"--ledger: cannot connect to the database ({type(error).__name__})") from error


def demo(arguments: argparse.Namespace, orders: list[Order], folder: Path) -> int:
    """Runs the orders with and without locks, prints the reports, and returns the exit code."""
    pace = QUICK_PACE if arguments.quick else 1.0
    print(story.introduction(orders, starts_nodes=not arguments.node_urls), end="\n\n", flush=True)
    locked = run_once("With Quorlock", arguments, orders, folder / "locked", pace, locks=True)
    audits = (locked.outcome, locked.limits, locked.settlements)
    print(f"\n{story.failures(locked)}\n\n{story.WITHOUT_LOCKS}\n", flush=True)
    arguments.out.mkdir(parents=True, exist_ok=True)
    details = arguments.out / "report.txt"
    details.write_text(report.with_locks(*audits, locked.journal, locked.retried) + "\n", "utf-8")
    # Send the same requests twice as fast, because this run never waits for a lock to expire.
    unlocked = run_once("Without locks", arguments, orders, folder / "unlocked", pace * 2, locks=False)
    picture = arguments.out / "timeline.svg"
    Timeline(locked, unlocked).write(picture)
    print(f"\nTimeline of the locks: {picture}")
    print(f"More counts, events and latencies: {details}")
    print(f"\n{side_by_side(locked, unlocked)}")
    verdict, exit_code = report.verdict(*audits)
    print(verdict)
    return exit_code


def run_once(
    title: str, arguments: argparse.Namespace, orders: list[Order], folder: Path, pace: float, locks: bool
) -> Run:
    """Runs the orders once, with new servers and processes."""
    servers = Servers(ROOT, folder / "servers", arguments.node_urls, arguments.queue)
    try:
        ledger = arguments.ledger or str(folder / "ledger.sqlite")
        cluster = Cluster(ROOT, sys.executable, folder / "logs", servers, ledger, locks)
        try:
            if locks:
                cluster.targets = arguments.scrape_targets
            cluster.start()
            if locks:
                print("To see the locks during this run, use another terminal. Add --watch to refresh:")
                print(f"  {cluster.list_command()}\n", flush=True)
            return Runner(title, orders, pace, cluster, servers).run()
        finally:
            cluster.close()
    finally:
        servers.close()


if __name__ == "__main__":
    sys.exit(main())
