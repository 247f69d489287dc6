"""Reads the CPU time and peak memory of processes from /proc."""

from __future__ import annotations

import contextlib
import os
import re
from pathlib import Path
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from servers import Server


def parent_of(pid: int) -> int:
    """Returns the ID of a process's parent."""
    return int(_stat(pid)[1])


def server_pid(server: Server) -> int:
    """Returns the process ID of a Redis server."""
    return int(re.findall(rb"process_id:(\d+)", server.command("INFO", "server"))[0])


def cpu_seconds(pid: int) -> float:
    """Returns the CPU time of a process, including its children that have exited."""
    return sum(map(int, _stat(pid)[11:15])) / os.sysconf("SC_CLK_TCK")


def children_cpu_seconds(pid: int) -> float:
    """Returns the CPU time of a process's running children."""
    seconds = 0.0
    for child in map(int, filter(str.isdigit, os.listdir("/proc"))):
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            seconds += cpu_seconds(child) if parent_of(child) == pid else 0
    return seconds


def peak_bytes(status: Path) -> int:
    """Returns the peak resident memory in a process's `status` file, or 0 if it has exited."""
    return 1024 * sum(map(int, re.findall(r"VmHWM:\s*(\d+)", status.read_text())))


def _stat(pid: int) -> list[str]:
    return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
