"""Converts the result of `break_lock` for both clients."""

import warnings
from typing import Any

from quorlock.reports import BreakReport

__all__: list[str] = []


def report_break(fields: dict[str, Any]) -> BreakReport:
    """Returns the report, and emits its warning. The warning points to the user's call."""
    report = BreakReport._from_native(fields)
    if report.warning is not None:
        warnings.warn(report.warning, RuntimeWarning, stacklevel=3)
    return report
