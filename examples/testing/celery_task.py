"""Tests a lost lock in a decorated function and a Celery task. See docs/guides/testing.md."""

import os
from typing import TYPE_CHECKING
from unittest.mock import Mock

import pytest
from celery import Celery
from quorlock import Client, Guard, LeaseLostError
from quorlock.integrations.celery import locked_task

if TYPE_CHECKING:
    from collections.abc import Iterator

# In conftest.py, before the application is imported:
os.environ["QUORLOCK_NODES"] = "memory://tests"

# The application:
client = Client(os.environ["QUORLOCK_NODES"].split(","))
app = Celery(broker="memory://")
bank = Mock()


@client.locked("lock:invoice:{invoice}")
def refund(invoice: int) -> None:
    """Refunds an invoice under its lock."""
    bank.transfer(invoice)


@app.task(base=locked_task(client, key="lock:invoice:{invoice}"))
def charge(invoice: int) -> None:
    """Charges an invoice under its lock."""
    bank.transfer(invoice)
    Guard.current().check()  # Without this check, the task succeeds despite the loss.


# The tests:
@pytest.fixture
def loss_during_transfer() -> Iterator[None]:
    """Makes each transfer lose its lock."""
    bank.transfer.side_effect = lambda invoice: client.simulate_loss(f"lock:invoice:{invoice}")
    yield
    bank.transfer.side_effect = None


def test_refund_fails(loss_during_transfer: None) -> None:
    """A decorated function raises after a loss."""
    with pytest.raises(LeaseLostError):
        refund(42)


def test_task_fails(loss_during_transfer: None) -> None:
    """A task that checks its guard fails after a loss."""
    result = charge.apply((42,))
    assert result.failed()
    assert isinstance(result.result, LeaseLostError)
