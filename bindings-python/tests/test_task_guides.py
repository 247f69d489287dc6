"""Tests the failure handling in docs/guides/webhooks.md."""

from __future__ import annotations

import re
import sqlite3
from contextlib import closing
from typing import Any

import pytest
from pages import blocks
from quorlock import LeaseLostError


def test_webhook_example_stores_an_event_once_if_a_commit_or_a_release_fails(memory: list[str]) -> None:
    example, *_ = blocks("docs/guides/webhooks.md")
    names: dict[str, Any] = {}
    exec(re.sub(r"Client\(.*\)", f"Client({memory})", example.code), names)
    webhook, event = names["webhook"], {"id": "resent", "amount": 7}

    with names["client"] as client, closing(names["db"]) as db:

        def deny_commit(_action: int, statement: str | None, *_: object) -> int:
            return sqlite3.SQLITE_DENY if statement == "COMMIT" else sqlite3.SQLITE_OK

        def lose_lock_at_commit(statement: str) -> None:
            if statement == "COMMIT":
                client.simulate_loss("event:resent")

        db.set_authorizer(deny_commit)
        with pytest.raises(sqlite3.DatabaseError, match="not authorized"):
            webhook(event)
        db.set_authorizer(lambda *_: sqlite3.SQLITE_OK)

        db.set_trace_callback(lose_lock_at_commit)
        with pytest.raises(LeaseLostError):
            webhook(event)
        db.set_trace_callback(None)

        assert webhook(event) == 200
        assert db.execute("SELECT count(*) FROM payments WHERE amount = 7").fetchone() == (1,)
