"""Runs the situations of `tests/vectors/jobs.json` on Celery."""

from __future__ import annotations

from typing import Any

import pytest
from job_rules import play, rows_for

# The queue libraries emit their own deprecation warnings.
pytestmark = pytest.mark.filterwarnings("ignore::DeprecationWarning")


@pytest.mark.parametrize("row", rows_for("celery"), ids=lambda row: row["case"])
def test_situation_has_its_outcome(row: dict[str, Any], request: pytest.FixtureRequest) -> None:
    play("celery", row, request)
