"""`locks` and `break_lock` pass their arguments to the engine, and convert its reports."""

from __future__ import annotations

import asyncio
import contextlib
import inspect
import os
import pickle
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta
from typing import TYPE_CHECKING, Any

import pytest
from quorlock import (
    AsyncClient,
    BreakReport,
    Client,
    ClientClosedError,
    InvalidArgumentError,
    LeaseLostError,
    ListedLock,
    Listing,
)

if TYPE_CHECKING:
    from collections.abc import Iterator


class Operator:
    """Calls the methods of a blocking or an asyncio client, and returns their results."""

    def __init__(self, client: Client | AsyncClient) -> None:
        self._client = client

    def __getattr__(self, name: str) -> Any:
        async def finish(result: Any) -> Any:
            return await result

        def call(*arguments: Any, **options: Any) -> Any:
            result = getattr(self._client, name)(*arguments, **options)
            return asyncio.run(finish(result)) if inspect.isawaitable(result) else result

        return call


@pytest.fixture(params=["blocking", "asyncio"])
def operator(request: pytest.FixtureRequest, memory: list[str]) -> Iterator[Operator]:
    kind = Client if request.param == "blocking" else AsyncClient
    operator = Operator(kind(memory, label="operator"))
    yield operator
    operator.close()


def names(listing: Listing) -> set[str]:
    return {lock.resource for lock in listing}


def test_lists_every_lock_type(client: Client, operator: Operator) -> None:
    with client.mutex("m"), client.semaphore("s", limit=2), client.rwlock("r").read():
        client.mutex("t").acquire().detach()
        listing = operator.locks()
    assert isinstance(listing, Listing)
    assert pickle.loads(pickle.dumps(listing)) == listing
    assert {
        (lock.resource, lock.kind, holder.state, holder.mode, holder.pid)
        for lock in listing.locks
        for holder in lock.holders
    } == {
        ("m", "mutex", "held", None, os.getpid()),
        ("s", "semaphore", "held", None, os.getpid()),
        ("r", "rwlock", "held", "read", os.getpid()),
        ("t", "mutex", "ticket", None, os.getpid()),
    }


def test_filters_by_prefix_and_time_held(client: Client, operator: Operator) -> None:
    with client.mutex("invoice:1") as guard, client.mutex("report"):
        assert names(operator.locks("invoice:")) == {"invoice:1"}
        assert names(operator.locks("*")) == set()
        assert names(operator.locks(held_over=timedelta(minutes=5))) == set()
        guard.lost.wait(0.25)
        assert names(operator.locks(held_over=0.1)) == {"invoice:1", "report"}


def test_holder_learns_who_broke_the_lock_and_why(client: Client, operator: Operator) -> None:
    with ThreadPoolExecutor(1) as pool:
        with pytest.raises(LeaseLostError, match=r"operator.*import hangs"), client.mutex("a") as guard:
            breaking = pool.submit(operator.break_lock, "a", reason="import hangs")
            # A renewal detects the break.
            with contextlib.suppress(LeaseLostError):
                while not breaking.done() and not guard.lost.wait(0.01):
                    guard.extend()
        report = breaking.result()
    assert guard.loss == "broken"
    assert isinstance(report, BreakReport)
    assert (report.resource, report.outcome, report.warning) == ("a", "freed", None)
    assert [holder.pid for holder in report.holders] == [os.getpid()]


def test_frees_a_ticket(client: Client, operator: Operator) -> None:
    client.mutex("a").acquire().detach(ttl=3600)
    assert operator.break_lock("a", reason="the job was deleted").outcome == "freed"
    client.mutex("a").acquire(wait=0).release()


def test_changes_nothing_if_wait_is_too_short(client: Client, operator: Operator) -> None:
    with client.mutex("a").using(ttl=20) as guard:
        with pytest.raises(InvalidArgumentError) as caught:
            operator.break_lock("a", reason="hangs", wait=1)
        guard.extend()
    assert caught.value.field == "break.wait_ms"


def test_holder_and_slot_select_what_is_broken(client: Client, operator: Operator) -> None:
    semaphore = client.semaphore("a", limit=2)
    with semaphore.acquire() as kept:
        broken = semaphore.acquire()
        assert operator.break_lock("a", reason="hangs", holder="no-such-host").outcome == "not_held"
        with pytest.warns(RuntimeWarning):
            report = operator.break_lock("a", reason="hangs", slot=broken.slots[0], force=True)
        assert [holder.slot for holder in report.holders] == list(broken.slots)
        kept.extend()
        broken.release()


def test_force_warns_at_the_callers_line(client: Client, operator: Operator) -> None:
    first = client.mutex("a").acquire(ttl=3600)
    with pytest.warns(RuntimeWarning, match="two holders") as caught:
        report = operator.break_lock("a", reason="hangs", force=True)
    assert [(str(each.message), each.filename) for each in caught] == [(report.warning, __file__)]
    assert names(operator.locks()) == set()
    first.release()


@pytest.mark.parametrize(
    ("field", "value"),
    [
        ("name", ""),
        ("reason", ""),
        ("reason", None),
        ("reason", "x" * 201),
        ("wait", -1),
        ("holder", 7),
        ("slot", -1),
        ("slot", True),
        ("force", "no"),
        ("prefix", None),
        ("held_over", "5m"),
    ],
    ids=lambda value: str(value)[:9],
)
def test_invalid_argument_is_named(operator: Operator, field: str, value: object) -> None:
    with pytest.raises(InvalidArgumentError) as caught:
        if field in ("prefix", "held_over"):
            operator.locks(**{field: value})
        else:
            operator.break_lock(**{"name": "a", "reason": "hangs", field: value})
    assert f"{field}: " in str(caught.value)


def test_closed_client_raises(operator: Operator) -> None:
    operator.close()
    with pytest.raises(ClientClosedError):
        operator.locks()
    with pytest.raises(ClientClosedError):
        operator.break_lock("a", reason="hangs")
    with pytest.raises(ClientClosedError):
        operator.simulate_loss("a")


def test_listed_lock_keeps_the_order_of_its_positional_arguments() -> None:
    lock = ListedLock("a", "mutex", (), 0, None, False, 900.0)
    assert (lock.held_for, lock.backlog) == (900.0, 0)
