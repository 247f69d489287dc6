"""Child processes that exit when the demo exits."""

from __future__ import annotations

import contextlib
import ctypes
import json
import os
import queue
import signal
import subprocess
import sys
import threading
from pathlib import Path

PR_SET_PDEATHSIG = 1


def _inherited_environment() -> dict[str, str]:
    """Returns the environment without the user's proxies and monitoring settings.

    The `PG` variables remain, because they can hold the credentials for `--ledger`.
    """
    return {
        name: value
        for name, value in os.environ.items()
        if not name.upper().startswith(("OTEL_", "PROMETHEUS_")) and not name.upper().endswith("_PROXY")
    }


def _before_exec() -> None:
    """Runs in the child process before exec."""
    # Use a separate process group so that only the demo receives Ctrl-C. The demo stops its children.
    os.setpgid(0, 0)
    if sys.platform == "linux":
        # Ask the kernel to kill the child when the demo exits.
        ctypes.CDLL(None).prctl(PR_SET_PDEATHSIG, signal.SIGKILL)


class Process:
    """A child process. Each JSON line that it prints is added to `events` as (name, value)."""

    def __init__(
        self,
        name: str,
        command: list[str],
        log: Path,
        events: queue.Queue | None = None,
        env: dict[str, str] | None = None,
    ) -> None:
        self.name = name
        self.killed = False
        self._command, self._log, self._events, self._env = command, log, events, env
        self._child: subprocess.Popen | None = None

    def add_env(self, env: dict[str, str]) -> None:
        """Adds environment variables for the next start."""
        self._env = (self._env or {}) | env

    def start(self) -> None:
        """Starts or restarts the process. Call on the main thread: the child dies with the calling thread."""
        self.killed = False
        with self._log.open("ab") as log:
            self._child = subprocess.Popen(
                self._command,
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE if self._events else log,
                stderr=log,
                env=_inherited_environment() | (self._env or {}),
                preexec_fn=_before_exec,
            )
        if self._events:
            threading.Thread(target=self._listen, args=(self._child,), daemon=True).start()

    def _listen(self, child: subprocess.Popen) -> None:
        for line in child.stdout:
            with contextlib.suppress(ValueError):
                self._events.put((self.name, json.loads(line)))

    @property
    def pid(self) -> int:
        """The process ID."""
        return self._child.pid

    @property
    def is_running(self) -> bool:
        """Whether the process is running."""
        return self._child is not None and self._child.poll() is None

    def send(self, value: object) -> None:
        """Writes a value to the process's standard input, as one line of JSON."""
        self._child.stdin.write(json.dumps(value).encode() + b"\n")
        self._child.stdin.flush()

    def signal(self, number: int) -> None:
        """Sends a signal if the process is running."""
        if self.is_running:
            self._child.send_signal(number)

    def kill(self) -> None:
        """Kills the process, even if it is paused."""
        self.killed = True
        self.signal(signal.SIGKILL)
        if self._child:
            self._child.wait()

    def terminate(self) -> None:
        """Sends SIGTERM and closes standard input, without waiting for the process to exit."""
        self.signal(signal.SIGTERM)
        if self._child:
            with contextlib.suppress(OSError):
                self._child.stdin.close()

    def close(self, seconds: float = 8.0) -> None:
        """Terminates the process, and kills it if it has not exited after `seconds`."""
        if self._child is None:
            return
        self.terminate()
        try:
            self._child.wait(seconds)
        except subprocess.TimeoutExpired:
            self.kill()

    def log_tail(self) -> str:
        """Returns the last lines of the process's log."""
        try:
            lines = self._log.read_text(errors="replace").splitlines()
        except OSError:
            return ""
        return "\n".join(lines[-12:])
