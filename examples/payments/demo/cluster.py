"""The processes of one run: ledger, publishers, workers in three languages, and settlement replicas."""

from __future__ import annotations

import http.client
import json
import queue
import secrets
import shlex
import time
from pathlib import Path

from limits import LIMIT
from process import Process
from servers import Servers
from settlements import PERIOD_SECONDS
from targets import Targets

TTL_MS = 2_000
TICKET_TTL_MS = 5_000
START_SECONDS = 60.0
# Both publishers run the scheduler. The second receives requests if the demo kills the first.
PUBLISHERS = ["publisher-1", "publisher-2"]
WORKERS = ["nestjs-1", "nestjs-2", "python-1", "python-2", "c-1"]
SETTLERS = ["settler-py-1", "settler-py-2", "settler-node"]


class ClusterError(RuntimeError):
    """A process failed. The message includes its name and the end of its log."""


class Cluster:
    """Starts and stops all processes of a run."""

    def __init__(
        self, root: Path, python: str, folder: Path, servers: Servers, ledger: str, locks: bool
    ) -> None:
        self.events: queue.Queue[tuple[str, dict]] = queue.Queue()
        self.targets: Targets | None = None
        self.locks = locks
        self.ports: dict[str, int] = {}
        here = root / "examples/payments"
        run = secrets.token_hex(4)
        folder.mkdir(parents=True, exist_ok=True)
        self._env = {
            "QUORLOCK_NODES": ",".join(servers.node_urls),
            "PAYMENTS_QUEUE": servers.queue_url,
            # Unique names avoid collisions with other jobs and locks on user-supplied servers.
            "PAYMENTS_QUEUE_NAME": f"quorlock-demo-{run}",
            "PAYMENTS_STREAM": f"quorlock-demo-{run}:stream",
            "QUORLOCK_KEY_PREFIX": f"quorlock-demo-{run}:",
            "PAYMENTS_LOCKS": "on" if locks else "off",
            "PAYMENTS_TTL_MS": str(TTL_MS),
            "PAYMENTS_TICKET_TTL_MS": str(TICKET_TTL_MS),
            "PAYMENTS_LIMIT": str(LIMIT),
            "PAYMENTS_PERIOD_SECONDS": str(PERIOD_SECONDS),
        }
        commands = {
            "nestjs": ["node", str(here / "nestjs/dist/processor.js")],
            "python": [python, str(here / "python/worker.py")],
            "c": [str(root / "target/payments/c-worker")],
        }
        publisher = ["node", str(here / "nestjs/dist/publisher.js")]
        ledger_command = [python, str(here / "demo/ledger.py"), ledger]
        self._root, self._folder = root, folder
        self.ledger = self._process("ledger", ledger_command)
        self.publishers = {name: self._process(name, publisher) for name in PUBLISHERS}
        self.workers = {name: self._process(name, commands[name.split("-")[0]]) for name in WORKERS}
        settlers = {
            "py": [python, str(here / "python/settler.py")],
            "node": ["node", str(here / "nestjs/dist/settler.js")],
        }
        self.settlers = {name: self._process(name, settlers[name.split("-")[1]]) for name in SETTLERS}
        self._started_settlers: list[Process] = []

    def _process(self, name: str, command: list[str]) -> Process:
        env = self._env | {"PAYMENTS_WORKER": name}
        return Process(name, command, self._folder / f"{name}.log", self.events, env)

    def start(self) -> None:
        """Starts the processes that handle payments, and waits until they are ready."""
        self._start([self.ledger])
        for process in (self.publishers | self.workers | self.settlers).values():
            process.add_env({"PAYMENTS_LEDGER": f"127.0.0.1:{self.ports['ledger']}"})
        # Start the publishers first, because they create the stream that the workers read.
        self._start(list(self.publishers.values()))
        self._start(list(self.workers.values()))

    def next_event(self, seconds: float) -> tuple[str, dict]:
        """Returns the next event and the name of its process. Raises queue.Empty after `seconds`."""
        name, message = self.events.get(timeout=seconds)
        if message["e"] == "metrics" and self.targets:
            self.targets.add(name, message["port"])
        return name, message

    def list_command(self) -> str:
        """Returns a shell command that lists the locks of this run, from any directory."""
        # The URLs can contain passwords, so they go into a file in the demo's private directory.
        nodes = self._folder / "nodes"
        nodes.write_text(self._env["QUORLOCK_NODES"].replace(",", "\n") + "\n")
        program, prefix = self._root / "target/debug/quorlock", self._env["QUORLOCK_KEY_PREFIX"]
        return shlex.join([str(program), "ls", "--nodes-file", str(nodes), "--key-prefix", prefix])

    def start_settlers(self, first_firing: int, kill_firing: int) -> None:
        """Starts the settlement replicas without waiting. The firings are in Unix seconds."""
        env = {"PAYMENTS_FIRST_FIRING": str(first_firing), "PAYMENTS_KILL_FIRING": str(kill_firing)}
        for process in self.settlers.values():
            process.add_env(env)
            process.start()
            self._started_settlers.append(process)

    def _start(self, processes: list[Process]) -> None:
        for process in processes:
            process.start()
        missing = {process.name: process for process in processes}
        until = time.monotonic() + START_SECONDS
        while missing:
            for process in missing.values():
                if not process.is_running or time.monotonic() > until:
                    raise ClusterError(f"{process.name} failed to start:\n{process.log_tail()}")
            try:
                name, message = self.next_event(0.1)
            except queue.Empty:
                continue
            if message["e"] == "ready":
                missing.pop(name, None)
                if "port" in message:
                    self.ports[name] = message["port"]

    def charges(self) -> dict[str, int]:
        """Returns the number of charges per order from the ledger."""
        connection = http.client.HTTPConnection("127.0.0.1", self.ports["ledger"], timeout=10)
        connection.request("GET", "/charges")
        booked = json.loads(connection.getresponse().read())
        connection.close()
        return booked

    def check(self) -> None:
        """Raises ClusterError if a process exited without being killed by the demo."""
        services = self.publishers | self.workers
        for process in (self.ledger, *services.values(), *self._started_settlers):
            if not process.is_running and not process.killed:
                raise ClusterError(f"{process.name} exited unexpectedly:\n{process.log_tail()}")

    def close(self) -> None:
        """Stops the workers, then the publishers (which clear the queues), then the ledger."""
        workers = [*self.workers.values(), *self.settlers.values()]
        for process in workers:
            process.terminate()
        for process in [*workers, *self.publishers.values(), self.ledger]:
            process.close()
