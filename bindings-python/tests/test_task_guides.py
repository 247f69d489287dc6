"""Tests the failure handling in docs/guides/webhooks.md, and in the program that the page links to."""

from __future__ import annotations

import re
import sqlite3
from contextlib import closing
from typing import Any

import pytest
from pages import ROOT, blocks


def run_example(containing: str, nodes: list[str], wait: float = 0) -> dict[str, Any]:
    """Runs a program of the guide with another wait, and returns its global variables."""
    programs = [block.code for block in blocks("docs/guides/webhooks.md")]
    programs.append((ROOT / "examples/webhooks/idempotency_key.py").read_text())
    (code,) = [program for program in programs if containing in program]
    code = re.sub(r"wait=\d+", f"wait={wait}", code)
    names: dict[str, Any] = {}
    exec(re.sub(r"Client\(.*\)", f"Client({nodes})", code), names)
    return names


@pytest.mark.parametrize("wait", [0, 0.1])
def test_concurrent_delivery_gets_409(memory: list[str], wait: float) -> None:
    names = run_example("def webhook(event", memory, wait)
    with names["client"] as client, closing(names["db"]), client.once("event:1", retention=60).begin():
        assert names["webhook"]({"id": 1, "amount": 7}) == 409


@pytest.mark.parametrize("wait", [0, 0.1])
def test_concurrent_idempotency_key_gets_409(memory: list[str], wait: float) -> None:
    names = run_example("def charge", memory, wait)
    with names["client"] as client, closing(names["db"]), client.mutex("idempotency:k2"):
        assert names["charge"]("k2", {"amount": 7})[0] == 409


def test_webhook_example_stores_an_event_once_if_a_commit_or_a_release_fails(memory: list[str]) -> None:
    names = run_example("def webhook(event", memory)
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
        assert webhook(event) == 200
        db.set_trace_callback(None)

        assert webhook(event) == 200
        assert db.execute("SELECT count(*) FROM payments WHERE amount = 7").fetchone() == (1,)
