"""Runs the situations of `tests/vectors/jobs.json` on RQ."""

from __future__ import annotations

from typing import Any

import pytest
from job_rules import play, rows_for

# The queue libraries emit their own deprecation warnings.
pytestmark = pytest.mark.filterwarnings("ignore::DeprecationWarning")


@pytest.mark.parametrize("scheduler", [True, False], ids=["scheduler", "no scheduler"])
@pytest.mark.parametrize("row", rows_for("rq"), ids=lambda row: row["case"])
def test_situation_has_its_outcome(
    row: dict[str, Any], scheduler: bool, request: pytest.FixtureRequest
) -> None:
    play("rq", {**row, "worker": {**row.get("worker", {}), "scheduler": scheduler}}, request)
