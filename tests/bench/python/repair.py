"""Measures `quorlock forget --prefix` and `quorlock free-queued`, and prints a Markdown table.

The control runs `SCAN` and one `DEL` for each page on all servers concurrently. It is the least work
that removes the same keys, and is not safe. The exit status is 1 if a command leaves a matching key
or removes another key.
"""

from __future__ import annotations

import argparse
import json
import os
import statistics
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import TYPE_CHECKING, Any

import quorlock
import redis

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "support/python"))

from servers import Servers

if TYPE_CHECKING:
    from collections.abc import Callable

KEY_PREFIX = "app:"
DAY = 24 * 60 * 60
BATCH = 2000
HEADER = """\
| Command | Servers | Time (s) | Control (s) | Ratio | Peak memory (MB) |
|---|---|---|---|---|---|"""


class Store:
    """The servers of one row, which also have `others` completion records that must stay."""

    def __init__(self, servers: Servers, names: int, others: int) -> None:
        self.urls = servers.urls
        self.connections: list[Any] = [redis.Redis(port=server.port) for server in servers.servers]
        self.names = names
        self.others = others
        self.add_records("invoice:", others)

    def on_each(self, work: Callable[[Any], int]) -> set[int]:
        """Calls `work` with each server's connection, and returns the distinct results."""
        with ThreadPoolExecutor() as pool:
            return set(pool.map(work, self.connections))

    def add_records(self, prefix: str, count: int) -> None:
        """Stores the completion records of `count` jobs."""
        script = (
            "for n = ARGV[2], ARGV[3] do "
            "redis.call('SET', ARGV[1] .. n .. '}:spent:once', 'spent', 'EX', ARGV[4]) end"
        )
        start = f"{KEY_PREFIX}quorlock:{{{KEY_PREFIX}{prefix}"
        for first in range(0, count, BATCH):
            for connection in self.connections:
                connection.eval(script, 0, start, first, min(first + BATCH, count) - 1, DAY)

    def add_done_payments(self) -> None:
        """Records each payment as done."""
        self.add_records("payment:", self.names)

    def add_queued_payments(self) -> None:
        """Publishes each payment to a queue that loses it."""
        with quorlock.Client(self.urls, key_prefix=KEY_PREFIX, ttl=60) as client:
            for first in range(0, self.names, BATCH):
                numbers = range(first, min(first + BATCH, self.names))
                jobs = [(client.once(f"payment:{number}", DAY), None) for number in numbers]
                client.publish_many(jobs, lambda *_: None, ticket_ttl=DAY)

    def delete(self, pattern: str) -> set[int]:
        """Runs the control. Returns the numbers of keys that the servers have deleted."""

        def scan_and_delete(connection: Any) -> int:
            cursor, deleted = None, 0
            while cursor != 0:
                cursor, keys = connection.scan(cursor or 0, match=pattern, count=500)
                deleted += connection.delete(*keys) if keys else 0
            return deleted

        return self.on_each(scan_and_delete)

    def count(self, pattern: str) -> set[int]:
        """Returns the numbers of matching keys on the servers."""
        script = "return #redis.call('KEYS', ARGV[1])"
        return self.on_each(lambda connection: int(connection.eval(script, 0, pattern)))


def run_command(store: Store, subcommand: str) -> float:
    """Runs the subcommand for all payments, and returns its peak memory in megabytes."""
    flags = ["--prefix=payment:", "--yes", "--json", f"--key-prefix={KEY_PREFIX}"]
    command = [sys.executable, "-m", "quorlock", subcommand, *flags, "--nodes", ",".join(store.urls)]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as child:
        assert child.stdout is not None
        assert child.stderr is not None
        with ThreadPoolExecutor() as pool:
            log = pool.submit(child.stderr.read)
            output = child.stdout.read()
        _, status, usage = os.wait4(child.pid, 0)
    if status != 0 or json.loads(output)["changed"] != store.names:
        sys.exit(f"{subcommand} did not change {store.names} names:\n{log.result()}{output}")
    return usage.ru_maxrss * (1 if sys.platform == "darwin" else 1024) / 1e6


def measure(store: Store, subcommand: str, rounds: int) -> str:
    """Runs the control and the subcommand in turns, and returns the table's row."""
    fill, pattern = {
        "forget": (store.add_done_payments, f"{KEY_PREFIX}quorlock:*payment:*:spent:once"),
        "free-queued": (store.add_queued_payments, f"{KEY_PREFIX}payment:*"),
    }[subcommand]
    times, controls, peaks = [], [], []
    for _ in range(rounds):
        fill()
        started = time.perf_counter()
        deleted = store.delete(pattern)
        controls.append(time.perf_counter() - started)
        store.delete("*payment:*")
        fill()
        started = time.perf_counter()
        peaks.append(run_command(store, subcommand))
        times.append(time.perf_counter() - started)
        counts = (deleted, store.count(pattern), store.count("*invoice:*"))
        if counts != ({store.names}, {0}, {store.others}):
            sys.exit(f"{subcommand}: wrong numbers of deleted, remaining and other keys: {counts}")
        store.delete("*payment:*")
    ratio = statistics.median(own / control for own, control in zip(times, controls, strict=True))
    seconds = [f"{statistics.median(values):.1f}" for values in (times, controls)]
    cells = [f"`{subcommand}`", str(len(store.urls)), *seconds, f"{ratio:.1f}", f"{max(peaks):.0f}"]
    return f"| {' | '.join(cells)} |"


def main() -> None:
    """Measures both subcommands on each number of servers."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--names", type=int, default=100_000, help="matching names")
    parser.add_argument("--records", type=int, default=1_000_000, help="all names, matching or not")
    parser.add_argument("--servers", type=int, nargs="+", default=[1, 3], help="numbers of servers")
    parser.add_argument("--rounds", type=int, default=3)
    arguments = parser.parse_args()
    if not 0 < arguments.names <= arguments.records or min(arguments.rounds, *arguments.servers) < 1:
        parser.error("all numbers must be positive, and --names must not exceed --records")
    print(f"{arguments.names:,} names among {arguments.records:,} records\n\n{HEADER}")
    for count in arguments.servers:
        with Servers(count) as servers:
            store = Store(servers, arguments.names, arguments.records - arguments.names)
            for subcommand in ("forget", "free-queued"):
                print(measure(store, subcommand, arguments.rounds), flush=True)


if __name__ == "__main__":
    main()
