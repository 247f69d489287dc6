"""Formats tables, numbers and names."""

from __future__ import annotations

import math
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterable

    from figures.stored import Json

QUEUES = {"bullmq": "BullMQ", "celery": "Celery"}
RATIO = "Ratio (95% interval)"


def table(head: list[str], body: Iterable[list[str]]) -> str:
    """Formats a table."""
    first, *rest = (f"| {' | '.join(row)} |\n" for row in [head, *body])
    return first + "|---" * len(head) + "|\n" + "".join(rest)


def rounded(value: float) -> str:
    """Formats a value with three significant digits."""
    value = float(f"{value:.3g}")
    decimals = max(0, 2 - math.floor(math.log10(value))) if value else 0
    return f"{value:,.{decimals}f}"


def whole(value: float) -> str:
    """Formats a value as an integer with at most three significant digits."""
    return f"{float(f'{value:.3g}'):,.0f}"


def interval(ratio: Json) -> str:
    """Formats a ratio with its confidence interval."""
    return "{median:.2f} ({low:.2f} to {high:.2f})".format(**ratio)


def round_trip(ms: float) -> str:
    """Formats the network delay of a row."""
    return f"{ms:g} ms" if ms else "loopback"
