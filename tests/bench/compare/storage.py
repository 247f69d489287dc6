"""Describes the machine, and writes the result files that tests/bench/tables.py reads."""

from __future__ import annotations

import json
import os
import platform
import re
import subprocess
from pathlib import Path
from typing import Any

from packages import VERSION


def describe_machine(language: str, server: str) -> dict[str, Any]:
    """Returns the hardware and the software of a run."""
    processor = re.search(r"model name\s*: (.+)", Path("/proc/cpuinfo").read_text())
    if language == "node":
        runtime = f"Node.js {subprocess.check_output(['node', '--version'], text=True).strip()[1:]}"
    elif language == "python":
        runtime = f"Python {platform.python_version()}"
    else:
        runtime = language.title()
    return {
        "processor": processor[1] if processor else "unknown",
        "cores": len(os.sched_getaffinity(0)),
        "system": f"{platform.system()} {'.'.join(platform.release().split('.')[:2])}",
        "runtime": runtime,
        "server": server,
    }


def command_of(benchmark: str, title: str, is_published: bool) -> str:
    """Returns the command that measures one row again."""
    return f"make bench-{'published-' if is_published else ''}{benchmark} ARGS=\"--row '{title}'\""


def store_row(path: Path, titles: list[str], row: dict[str, Any]) -> None:
    """Adds or replaces a row. Other rows keep their figures and version if `titles` lists them."""
    rows = json.loads(path.read_text())["rows"] if path.exists() else []
    by_title = {one["title"]: one for one in [*rows, row | {"version": VERSION}]}
    lines = ",\n".join(json.dumps(by_title[title]) for title in titles if title in by_title)
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(f'{{\n"rows": [\n{lines}\n]\n}}\n')
