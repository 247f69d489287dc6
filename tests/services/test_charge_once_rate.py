"""Runs the projects in examples/charge-once with the manual's lines for Stripe's rate limit."""

from __future__ import annotations

import bisect
import time
from typing import TYPE_CHECKING

import pytest
import redis
from pages import blocks
from payment_projects import EXAMPLE, add_payments
from payment_shop import SERVER_ERROR
from process_groups import kill_group
from test_charge_once import SMALL_PAGES, for_projects, shop, write
from test_rabbitmq import rabbitmq

if TYPE_CHECKING:
    from fake_stripe import Reply
    from payment_shop import Shop

__all__ = ["rabbitmq", "shop"]

PAGE = "docs/tasks/charge-once.md"
#: The manual's limit per second.
LIMIT = 25
PAGE_ROWS = 20
CAP = 3 * PAGE_ROWS
#: The payments up to `FAILING` wait for a retry. They would fill the cap if the scheduler counted them.
FAILING, PAYMENTS = CAP + PAGE_ROWS, 250


def rate_lines(name: str) -> dict[str, str]:
    """Returns the line that the manual removes from a project, and the lines that it adds."""
    (diff,) = (each.code for each in blocks(PAGE, "diff") if each.code.split()[1].startswith(name))
    old, new = (
        "\n".join(line[1:] for line in diff.splitlines() if line.startswith(sign)) for sign in "-+"
    )
    assert f"\n{old}\n" in (EXAMPLE / diff.split()[1]).read_text()
    return {old: new}


def count_queued(shop: Shop) -> int:
    """Counts the payments that have a job and have not started. A concurrent start is not counted."""
    with redis.Redis.from_url(shop.server.url) as locks:
        names = set(locks.scan_iter("payment:*", count=10_000))
    new = shop.database.query("SELECT id FROM payments WHERE started = 0")
    return sum(f"payment:{payment}:1".encode() in names for (payment,) in new)


@pytest.mark.parametrize(
    ("shop", "broker"),
    [
        ("celery", "redis"),
        ("celery", "rabbitmq"),
        ("bullmq", "redis"),
        pytest.param("nestjs", "redis", marks=pytest.mark.full_load),
    ],
    indirect=["shop"],
)
def test_rate_and_cap_hold_and_retries_do_not_stop_the_schedulers(
    shop: Shop, broker: str, request: pytest.FixtureRequest
) -> None:
    if broker == "rabbitmq":
        shop.environment["BROKER_URL"] = request.getfixturevalue("empty_rabbitmq")
    write(shop, {"PAGE = 1000": f"PAGE = {PAGE_ROWS}"} | SMALL_PAGES[shop.name] | rate_lines(shop.name))
    shop.database.query("DELETE FROM payments")
    add_payments(shop.database, 1, PAYMENTS)
    times: list[float] = []

    def on_call(key: str) -> Reply | None:
        times.append(time.monotonic())
        return SERVER_ERROR if int(key.split(":")[1]) <= FAILING else None

    def bill(total: int) -> None:
        def is_billed() -> bool:
            assert count_queued(shop) <= CAP
            time.sleep(0.1)
            return len(shop.ledger()) >= total

        shop.wait_until(f"the ledger has {total} rows", is_billed)

    shop.provider.on_call = on_call
    shop.serve("scheduler", "scheduler", "worker")
    bill(1)
    # The replacement starts a new pass while jobs are waiting for the rate.
    kill_group(shop.services[0][1])
    bill(PAYMENTS - FAILING)
    shop.wait_until("each payment has started", lambda: len(times) >= PAYMENTS)

    assert shop.ledger() == [(payment, 1, "paid") for payment in range(FAILING + 1, PAYMENTS + 1)]
    assert sorted(shop.provider.calls) == sorted(f"payment:{n}:1" for n in range(1, PAYMENTS + 1))
    # Each of the worker's slots can have one job that started before a period, and calls during it.
    slots = shop.concurrency if shop.name == "celery" else 10
    times.sort()
    for seconds in (1, 5):
        most = max(bisect.bisect_left(times, at + seconds) - index for index, at in enumerate(times))
        assert most <= LIMIT * seconds + slots


@for_projects()
def test_payments_without_a_job_behind_the_scheduler_do_not_stop_it(shop: Shop) -> None:
    write(shop, {"PAGE = 1000": "PAGE = 2"} | rate_lines(shop.name))
    shop.serve("scheduler")
    shop.wait_until("the queue is full", lambda: count_queued(shop) == 2)
    # These payments fill the cap, and are before the scheduler's position, like lost jobs.
    add_payments(shop.database, -9, 0)
    shop.serve("worker")
    shop.wait_for_ledger(13)
    assert len(shop.provider.calls) == 13
