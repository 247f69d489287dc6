"""The ledger rejects a fencing token that is smaller than the order's latest token."""

import os

import pytest

from store import open_store

# PostgreSQL is tested only if this variable is set.
POSTGRESQL = os.environ.get("QUORLOCK_POSTGRESQL_URL")


@pytest.fixture(params=["sqlite", *(["postgresql"] if POSTGRESQL else [])])
def store(request, tmp_path):
    store = open_store(POSTGRESQL if request.param == "postgresql" else str(tmp_path / "ledger.sqlite"))
    store.clear()
    return store


def test_stale_token_is_rejected(store):
    assert store.begin("a", 10) == ("open", 1)
    assert store.begin("a", 11) == ("open", 2)
    assert not store.charge("a", 10, "slow", 100)
    assert store.charge("a", 11, "quick", 100)
    assert store.begin("a", 10) == ("stale", 2)
    assert store.begin("a", 12) == ("charged", 3)
    assert store.charges() == {"a": 1}


def test_tokens_are_tracked_per_order(store):
    store.begin("a", 10)
    assert store.begin("b", 5) == ("open", 1)
    assert store.charge("b", 5, "w", 1)
    assert store.charges() == {"b": 1}


def test_without_tokens_nothing_stops_a_second_charge(store):
    assert store.begin("a", 0) == ("open", 1)
    assert store.begin("a", 0) == ("open", 2)
    for worker in ("one", "two"):
        assert store.charge("a", 0, worker, 100)
    assert store.charges() == {"a": 2}


def test_payment_is_stored_once_and_is_unpaid_until_its_charge(store):
    for job in ("first request", "second request"):
        store.add("a", job)
    assert store.unpaid() == [(1, "first request")]
    store.charge("a", 10, "w", 100)
    store.add("a", "late request")
    assert store.unpaid() == []
