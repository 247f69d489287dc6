"""Prints the results of a benchmark, and merges them into a JSON file."""

from __future__ import annotations

import fcntl
import json
from typing import TYPE_CHECKING, Any, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Sequence
    from pathlib import Path

Entry = dict[str, Any]
#: The fields that identify an entry in its section.
_KEY = ("id", "queue", "contender")


class Report(NamedTuple):
    """The entries for one section of the JSON file, the wrong results and the missed targets."""

    entries: list[Entry]
    violations: list[str]
    #: These depend on the machine, so they do not fail the benchmark.
    missed_targets: Sequence[str] = ()


def print_table(rows: list[dict[str, str]]) -> None:
    """Prints a Markdown table. Each row maps the column names to its cells."""
    print(f"| {' | '.join(rows[0])} |\n{'|---' * len(rows[0])}|")
    for row in rows:
        print(f"| {' | '.join(row.values())} |", flush=True)


def merge(path: Path, section: str, entries: list[Entry]) -> None:
    """Stores `entries`, which replace earlier results of the same measurements. Keeps the others."""
    with path.open("a+") as file:
        # The long recovery load can run concurrently with another load.
        fcntl.flock(file, fcntl.LOCK_EX)
        file.seek(0)
        sections = json.loads(file.read() or "{}")
        merged = {tuple(map(each.get, _KEY)): each for each in sections.get(section, []) + entries}
        content = json.dumps(sections | {section: list(merged.values())}, indent=2)
        file.truncate(0)
        print(content, file=file)
