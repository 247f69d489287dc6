"""Counts the server's instructions for a free lock at five locks a second, and for a merged job.

Each row records a client's commands with MONITOR, and replays them on a server that runs in Callgrind.
"""

from __future__ import annotations

import ast
import contextlib
import itertools
import re
import shutil
import socket
import statistics
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import TYPE_CHECKING, Any

import dramatiq
import redis
from dramatiq.brokers.stub import StubBroker
from processes import Process, Program
from quorlock import Client
from quorlock.integrations.dramatiq import QuorlockMiddleware
from servers import VALKEY, Server, binary

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

type Command = list[bytes]

NODE_WORKER = Path(__file__).resolve().parents[1] / "node/worker.mjs"
MARKER = b"quorlock:marker"
INTERVAL_SECONDS, LOCKS, JOBS, SAMPLES = 0.2, 50, 32, 8
#: Quorlock treats a server as new for one TTL, so the warm-up lasts longer.
WARM_UP_LOCKS = 55


class CountedServer:
    """A server that writes the number of its instructions to a file before each ECHO."""

    def __init__(self, stack: contextlib.ExitStack) -> None:
        self._profiles = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        options = ["--quiet", "--tool=callgrind", "--dump-before=echoCommand"]
        options += [f"--callgrind-out-file={self._profiles}/out", binary(), "--hz", "1"]
        server = Server(VALKEY, *options, program="valgrind")
        stack.callback(server.close)
        self.url, self._address = server.url, ("127.0.0.1", server.port)
        self.redis: Any = stack.enter_context(redis.Redis.from_url(server.url, socket_timeout=60))
        self._keys: dict[bytes, bytes] = {}

    def record(self, action: Callable[[], object]) -> list[Command]:
        """Saves the server's keys, and returns the commands that clients send during `action`."""
        self._keys = {key: self.redis.dump(key) for key in set(self.redis.keys()) - {MARKER}}
        with socket.create_connection(self._address) as monitor, monitor.makefile() as lines:
            monitor.sendall(b"MONITOR\r\n")
            lines.readline()
            action()
            self.redis.echo("end")
            sent = (_words(line) for line in lines if " lua] " not in line)
            return list(itertools.takewhile(lambda words: words[0] != b"ECHO", sent))

    def instructions(self, commands: list[Command]) -> float:
        """Returns the mean number of instructions for `commands`, starting from the saved keys."""
        # A median would leave out the samples in which Lua collects its garbage.
        return statistics.fmean(self._replay(commands) for _ in range(SAMPLES))

    def _replay(self, commands: list[Command]) -> int:
        for key in set(self.redis.keys()) - {MARKER}:
            self.redis.delete(key)
        for key, value in self._keys.items():
            if value is not None:
                self.redis.restore(key, 0, value)
        pipeline = self.redis.pipeline(transaction=False)
        for command in [[b"ECHO", b"start"], *commands, [b"ECHO", b"end"]]:
            pipeline.execute_command(*command)
        pipeline.execute()
        latest = max(self._profiles.glob("out.*"), key=lambda path: int(path.suffix[1:]))
        return int(re.findall(r"^totals: (\d+)", latest.read_text(), re.MULTILINE)[0])


def _words(line: str) -> Command:
    return [ast.literal_eval("b" + word) for word in re.findall(r'"(?:[^"\\]|\\.)*"', line)]


def _connect(url: str) -> Client:
    # Callgrind makes the server about 50 times slower.
    return Client(url, node_timeout=5, connect_timeout=10)


@contextlib.contextmanager
def cycle_of(library: str, server: CountedServer) -> Iterator[Callable[[], object]]:
    """Yields a function that acquires and releases a free lock."""
    if library == "Quorlock":
        with _connect(server.url) as client:
            yield lambda: client.mutex("invoice:42").acquire().release()
    elif library == "redis-py":
        lock = server.redis.lock("invoice:42", timeout=10)
        yield lambda: (lock.acquire(), lock.release())
    else:
        program = Program(("node", str(NODE_WORKER), library))
        with contextlib.closing(Process(library, program)) as worker:

            def ask(command: str) -> list[float]:
                worker.send(command)
                return worker.receive()

            def cycle() -> None:
                # The hold outlasts the round, so a round has one cycle, or none if it starts late.
                while ask("cycles invoice:42 1 2 5")[0] == 0:
                    pass

            ask(f"connect {server.url}")
            yield cycle


def free_lock(library: str) -> str:
    """Returns the row of a library that acquires a free lock five times a second."""
    with contextlib.ExitStack() as stack:
        server = CountedServer(stack)
        cycle = stack.enter_context(cycle_of(library, server))

        def run(count: int) -> None:
            start = time.monotonic()
            for number in range(count):
                time.sleep(max(start + (number + 1) * INTERVAL_SECONDS - time.monotonic(), 0))
                cycle()

        run(WARM_UP_LOCKS)
        commands = server.record(lambda: run(LOCKS))
        locking = [command for command in commands if command[0] != b"INFO"]
        cost = server.instructions(locking) / LOCKS / 1000
        total = cost if locking == commands else server.instructions(commands) / LOCKS / 1000
    return f"| {library} | {len(locking) / LOCKS:.1f} | {cost:,.0f} | {total:,.0f} |"


def merged_job(kinds: int) -> str:
    """Returns the row of Dramatiq jobs that share a key, and have `kinds` different messages."""
    with contextlib.ExitStack() as stack:
        server, broker = CountedServer(stack), StubBroker()
        middleware = QuorlockMiddleware(stack.enter_context(_connect(server.url)))
        broker.add_middleware(middleware, after=dramatiq.middleware.Retries)

        @dramatiq.actor(broker=broker, lock_key="customer:{customer}", coalesce=True)
        def reindex(customer: str, product: int) -> None:
            pass

        worker = dramatiq.Worker(broker, worker_threads=1, worker_timeout=50)
        worker.start()
        stack.callback(worker.stop)

        def run() -> None:
            for number in range(JOBS):
                reindex.send("acme", number % kinds)
                broker.join(reindex.queue_name)

        run()
        commands = [one for one in server.record(run) if one[0] != b"INFO" and MARKER not in one]
        cost = server.instructions(commands) / JOBS / 1000
    return f"| {kinds} | {len(commands) / JOBS:.1f} | {cost:,.0f} |"


def main() -> None:
    """Prints both tables. The rows of free locks mostly sleep, so they run concurrently."""
    if not shutil.which("valgrind"):
        sys.exit("valgrind not found. Install Valgrind, which counts the server's instructions.")
    with ThreadPoolExecutor() as pool:
        locks = pool.map(free_lock, ["Quorlock", "redis-py", "redis-semaphore"])
        jobs = [merged_job(kinds) for kinds in (1, JOBS)]
        print("| Library | Commands per lock | Thousand instructions per lock | Including `INFO` |")
        print("|---|---|---|---|", *locks, sep="\n")
    print("\n| Different messages | Commands per job | Thousand instructions per job |")
    print("|---|---|---|", *jobs, sep="\n")


if __name__ == "__main__":
    main()
