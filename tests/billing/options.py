"""The command-line options that the fault tests and the benchmark share."""

from __future__ import annotations

import argparse
from pathlib import Path
from typing import TYPE_CHECKING

from programs import QUEUES

if TYPE_CHECKING:
    from collections.abc import Callable


def add_shared_options(parser: argparse.ArgumentParser) -> None:
    """Adds the options that select the queues and the builds of Quorlock."""
    add = parser.add_argument
    add("--queue", type=some_of(QUEUES), default=QUEUES, help=",".join(QUEUES))
    add("--python", type=Path, help="a directory with Quorlock's wheel, or with the installed package")
    add("--node", type=Path, help="a directory with Quorlock's npm archives, or the unpacked package")


def some_of(names: list[str]) -> Callable[[str], list[str]]:
    """Returns a parser for a comma-separated selection of `names`."""

    def parse(value: str) -> list[str]:
        if not set(value.split(",")) <= set(names):
            raise argparse.ArgumentTypeError(f"must be a comma-separated list of {', '.join(names)}")
        return list(dict.fromkeys(value.split(",")))

    return parse


def positive(value: str) -> int:
    """Parses a positive integer."""
    if int(value) < 1:
        raise argparse.ArgumentTypeError("must be at least 1")
    return int(value)
