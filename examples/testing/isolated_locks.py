"""Gives each test an empty node for a module-level client. See docs/guides/testing.md."""

from uuid import uuid4

import pytest
from quorlock import Client

# The application's client, with its URL for tests:
client = Client("memory://tests")

# In conftest.py:
nodes = ["memory://tests"]


def reset_locks() -> None:
    """Moves the client to a new node. With Django's `manage.py test`, call this in `setUp`."""
    nodes.append(f"memory://{uuid4()}")
    client.change_nodes(nodes)
    del nodes[0]
    client.change_nodes(nodes)


@pytest.fixture(autouse=True)
def isolated_locks() -> None:
    """Resets the locks before each test."""
    reset_locks()


# The tests all use the same job:
payment = client.once("charge:1", retention=3600)


def test_job_runs() -> None:
    """Completes the job."""
    ticket = payment.publish(lambda ticket: ticket.encode())
    assert ticket is not None
    assert client.handle(ticket, lambda guard: "paid") == "paid"


def test_job_is_published() -> None:
    """Queues the job, although an earlier test has completed it."""
    assert payment.publish(lambda ticket: "sent") == "sent"


def test_duplicate_is_skipped() -> None:
    """Skips only a duplicate from the same test."""
    assert [payment.publish(lambda ticket: "sent") for _ in range(2)] == ["sent", None]
