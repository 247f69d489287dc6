"""The demo's Valkey servers: five lock nodes and one queue server."""

from __future__ import annotations

import os
import shutil
import signal
import socket
import time
from pathlib import Path

from process import Process

START_SECONDS = 10.0


class ServerError(RuntimeError):
    """A server cannot be found or does not start."""


def find_binary(root: Path) -> str:
    """Finds the server binary: QUORLOCK_VALKEY_SERVER, then the one from `make setup`, then PATH."""
    named = os.environ.get("QUORLOCK_VALKEY_SERVER")
    if named:
        return named
    fetched = root / ".venv/servers/valkey-server"
    found = (
        str(fetched) if fetched.exists() else shutil.which("valkey-server") or shutil.which("redis-server")
    )
    if not found:
        raise ServerError("no Valkey or Redis binary found. Run `make setup` or set QUORLOCK_VALKEY_SERVER")
    return found


def ping(url: str, seconds: float = 2.0) -> bool:
    """Returns whether a server responds at a redis:// URL that has no password."""
    host, _, port = url.removeprefix("redis://").rpartition(":")
    try:
        with socket.create_connection((host, int(port)), seconds) as connection:
            connection.settimeout(seconds)
            connection.sendall(b"PING\r\n")
            return connection.recv(64).startswith(b"+PONG")
    except (OSError, ValueError):
        return False


class Server:
    """A server with a dedicated loopback port and data directory."""

    def __init__(self, name: str, binary: str, folder: Path, options: list[str]) -> None:
        self.name = name
        self._folder = folder
        self._folder.mkdir(parents=True)
        with socket.socket() as reserved:
            reserved.bind(("127.0.0.1", 0))
            port = reserved.getsockname()[1]
        self.url = f"redis://127.0.0.1:{port}"
        command = [binary, "--port", str(port), "--bind", "127.0.0.1", "--dir", str(folder)]
        command += ["--save", "", *options]
        self._process = Process(name, command, folder / "log")
        self._start()

    def _start(self) -> None:
        self._process.start()
        until = time.monotonic() + START_SECONDS
        while not ping(self.url):
            if time.monotonic() > until:
                raise ServerError(f"{self.name} failed to start:\n{self._process.log_tail()}")
            if not self._process.is_running:
                # An outgoing connection of another program may be using the port temporarily.
                time.sleep(0.1)
                self._process.start()
            time.sleep(0.01)

    def restart_empty(self) -> None:
        """Kills the server and restarts it without its data, as after a disk failure."""
        self._process.kill()
        for left in self._folder.glob("*"):
            if left.is_dir():
                shutil.rmtree(left)
            elif left.name != "log":
                left.unlink()
        self._start()

    def pause(self) -> None:
        """Suspends the server. Its sockets stay open, but it does not respond."""
        self._process.signal(signal.SIGSTOP)

    def resume(self) -> None:
        """Resumes the suspended server."""
        self._process.signal(signal.SIGCONT)

    def close(self) -> None:
        """Kills the server."""
        self._process.kill()


class Servers:
    """Starts five lock nodes and a queue server, unless the user supplied them."""

    def __init__(self, root: Path, folder: Path, nodes: list[str], queue: str | None) -> None:
        self.locks: list[Server] = []
        self._queue: Server | None = None
        self.node_urls, self.queue_url = nodes, queue
        try:
            if not nodes:
                binary = find_binary(root)
                for number in range(1, 6):
                    name = f"lock node {number}"
                    self.locks.append(Server(name, binary, folder / f"lock-{number}", []))
                self.node_urls = [server.url for server in self.locks]
            if queue is None:
                # Enable persistence and disable eviction, because a lost job is a lost payment.
                options = ["--appendonly", "yes", "--maxmemory-policy", "noeviction"]
                self._queue = Server("queue server", find_binary(root), folder / "queue", options)
                self.queue_url = self._queue.url
        except BaseException:
            self.close()
            raise

    def close(self) -> None:
        """Stops the servers that the demo started."""
        for server in [*self.locks, *([self._queue] if self._queue else [])]:
            server.close()
