"""Tests the SQL and the failure handling in the language-independent guides.

The pages are docs/guides/fencing.md and docs/guides/tickets.md.
"""

from __future__ import annotations

import re
import sqlite3
from contextlib import closing
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest

GUIDES = Path(__file__).parents[2] / "docs" / "guides"


def blocks(page: str, language: str) -> list[str]:
    return re.findall(rf"^```{language}\n(.*?)^```", (GUIDES / page).read_text(), re.DOTALL | re.M)


def test_fencing_statement_rejects_a_smaller_token() -> None:
    create, fence, _ = blocks("fencing.md", "sql")
    with closing(sqlite3.connect(":memory:")) as db:
        db.execute(create)
        rows = [db.execute(fence, ("a", token)).fetchall() for token in (7, 7, 9, 8, 9)]
    assert rows == [[(7,)], [(7,)], [(9,)], [], [(9,)]]


def test_single_row_update_rejects_a_smaller_token() -> None:
    *_, update = blocks("fencing.md", "sql")
    with closing(sqlite3.connect(":memory:")) as db:
        db.execute("CREATE TABLE documents AS SELECT 1 AS id, '' AS body, 0 AS token")
        counts = [
            db.execute(update, {"id": 1, "body": "text", "token": token}).rowcount
            for token in (7, 7, 9, 8, 9)
        ]
    assert counts == [1, 1, 1, 0, 1]


def test_ticket_example_loses_no_job_if_the_queue_or_the_work_fails(memory: list[str]) -> None:
    (example,) = blocks("tickets.md", "python")
    names: dict[str, Any] = {}
    exec(re.sub(r"Client\(\[.*\]\)", f"Client({memory})", example), names)
    publish, handle = names["publish"], names["handle"]
    jobs: list[dict[str, object]] = []

    with names["client"]:
        with pytest.raises(OSError, match="queue"):
            publish(7, Mock(side_effect=OSError("the queue is down")))
        assert [publish(7, jobs.append), publish(7, jobs.append)] == [True, False]
        (job,) = jobs

        with pytest.raises(OSError, match="bank"):
            handle(job, Mock(side_effect=OSError("the bank is down")))

        duplicate = Mock()
        acknowledged_during_work: list[bool] = []
        assert handle(job, lambda _: acknowledged_during_work.append(handle(job, duplicate)))
        assert acknowledged_during_work == [False]
        assert handle(job, duplicate)
        duplicate.assert_not_called()
