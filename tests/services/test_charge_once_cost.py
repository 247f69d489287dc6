"""Counts the requests that a worker of examples/charge-once sends for one payment."""

from __future__ import annotations

import contextlib
from collections import Counter
from typing import TYPE_CHECKING

import pytest
import redis
from payment_projects import Installation, add_payments
from payment_shop import Provider, Shop
from processes import TIMEOUT
from servers import Servers
from sql_relay import CountingRelay

if TYPE_CHECKING:
    from pathlib import Path

    from databases import Database
    from servers import Server

COST = {
    # Adopt the ticket, release the lock with the completion record, and delete the ticket.
    # Reading and deleting the crash record, and reading the forwarding record, add no round trip.
    "lock commands": 6,
    # start_attempt and record_result.
    "SQL round trips": 2,
    "new connections": 0,
}
#: The first payments open the connections and load the scripts.
WARM_UP, COUNTED = 4, 12
#: The scheduler exits after one pass. Long times prevent renewals and retries on a busy machine.
CHANGES = {
    "celery": {
        "time.sleep(0 if stopping.is_set() else 5)": "stopping.set()",
        "Client(REDIS_URL)": "Client(REDIS_URL, ttl=300, node_timeout=30)",
    },
    "bullmq": {
        "if (!isStopping) await sleep(5_000)": "isStopping = true",
        "Client(REDIS_URL)": "Client(REDIS_URL, { ttlMs: 300_000, nodeTimeoutMs: 30_000 })",
        "concurrency: 10": "concurrency: 1",
    },
}


def between_marks(events: list[str]) -> list[str]:
    """Returns the events from the first counted charge to the last charge."""
    marks = [index for index, event in enumerate(events) if event == "ECHO charge"]
    assert len(marks) == WARM_UP + COUNTED + 1
    return [event for event in events[marks[WARM_UP] : marks[-1]] if event != "ECHO charge"]


@pytest.mark.parametrize("name", ["celery", "bullmq"])
def test_a_payment_has_a_fixed_number_of_requests(
    name: str, tmp_path: Path, server: Server, postgresql: Database
) -> None:
    payments, provider = WARM_UP + COUNTED + 1, Provider()
    with contextlib.ExitStack() as stack:
        (broker,) = stack.enter_context(Servers(1)).servers
        shop = Shop(Installation.in_clone(name), tmp_path, server, postgresql, provider)
        stack.callback(shop.close)
        shop.environment["BROKER_URL"], shop.concurrency = broker.url, 1
        shop.write(CHANGES[name])
        add_payments(shop.database, 1, payments)
        assert shop.start(shop.command("scheduler")).wait(TIMEOUT) == 0

        relay = CountingRelay(shop.database)
        stack.enter_context(relay.serving())
        shop.environment["DATABASE_URL"] = relay.url
        locks = stack.enter_context(redis.Redis.from_url(server.url, socket_timeout=TIMEOUT))
        monitor = stack.enter_context(locks.monitor())

        def mark(_key: str) -> None:
            relay.events.append("ECHO charge")
            server.command("ECHO", "charge")

        provider.on_call = mark
        shop.serve("worker")
        shop.wait_until("all payments are charged", lambda: len(provider.charges()) == payments)
        server.command("ECHO", "end")
        commands = []
        while (sent := monitor.next_command())["command"] != "ECHO end":
            if sent["client_type"] != "lua":
                commands.append(sent["command"])

    lock_commands = between_marks(commands)
    totals = Counter(between_marks(relay.events)) + Counter({"lock commands": len(lock_commands)})
    # Rounding ignores a command for which the worker does not wait, and which can pass the last mark.
    cost = {kind: round(totals[kind] / COUNTED) for kind in COST}
    assert cost == COST, [command[:90] for command in lock_commands[-8:]]
