"""The closing table, which shows the results of both runs side by side."""

from __future__ import annotations

from typing import TYPE_CHECKING

from limits import LIMIT

if TYPE_CHECKING:
    from run import Run


def side_by_side(locked: Run, unlocked: Run) -> str:
    """Formats one row for each measure, with the run with Quorlock in the first column."""
    left, right = _figures(locked), _figures(unlocked)
    rows = [("Results", "With Quorlock", "Without locks")]
    rows += [(f"  {name}", left[name], right[name]) for name in left]
    return "\n".join(f"{name:<44}{first:>13}  {second:>14}" for name, first, second in rows)


def _figures(run: Run) -> dict[str, str]:
    outcome = run.outcome
    return {
        "payments charged exactly once": f"{outcome.charged(1):,}",
        "payments charged twice or more": f"{outcome.charged(2) + outcome.charged(3):,}",
        "payments never charged": f"{outcome.charged(0):,}",
        "double charges (all after the first)": f"{outcome.too_many:,}",
        "amount overcharged": f"{outcome.overcharged_cents / 100:,.2f}",
        "most concurrent payments per customer": f"{run.limits.peak:,}",
        f"payments over the limit of {LIMIT}": f"{run.limits.over_limit:,}",
        "settlements that ran more than once": f"{run.settlements.repeated:,}",
    }
