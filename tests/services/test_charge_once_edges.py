"""Runs the projects in examples/charge-once after ordinary changes and accidents."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

from fake_stripe import error
from payment_projects import EXAMPLE, add_payments
from payment_shop import QUICK_RETRIES, resolve
from quorlock import Client
from servers import free_port
from sql_relay import CountingRelay
from test_charge_once import for_projects, shop, write

if TYPE_CHECKING:
    from fake_stripe import Reply
    from payment_shop import Shop

__all__ = ["shop"]

IDS = {
    "UUID": [f"a4f3bf01-7092-49ac-83d1-91ce2548e1c{digit}" for digit in (1, 2)],
    "BIGINT": [str(2**53 + 1), str(2**53 + 3)],
    "TEXT": ["007", "eu:7"],
}
INVALID = "invalid_request_error"


def wait_for_statuses(shop: Shop, *expected: str) -> None:
    sql = "SELECT array_agg(status ORDER BY id) FROM payments"
    shop.wait_until(f"they are {expected}", lambda: shop.database.query(sql) == [(list(expected),)])


@for_projects()
def test_only_an_invalid_request_or_the_deadline_stops_the_retries(shop: Shop) -> None:
    write(shop, QUICK_RETRIES[shop.name])
    add_payments(shop.database, 4, 8)
    shop.database.query(
        "UPDATE payments SET started = 1, started_at = now() - interval '21 hours' WHERE id = 1;"
        "UPDATE payments SET amount = 49 WHERE id = 2;"
        "UPDATE payments SET payment_method = 'pm_removed' WHERE id = 3;"
        "UPDATE payments SET payment_method = 'pm_card_requiresAction' WHERE id = 8"
    )
    first_replies: dict[str, Reply] = {
        # The API key belongs to another account.
        "payment:4:1": error(400, INVALID, "No such customer", code="resource_missing"),
        "payment:5:1": error(429, INVALID, "Too many requests", code="rate_limit"),
        "payment:6:1": error(409, INVALID, "In progress", code="idempotency_key_in_use"),
        "payment:7:1": error(400, "idempotency_error", "Other parameters"),
    }
    shop.provider.on_call = lambda key: first_replies.pop(key, None)
    shop.serve("scheduler", "worker")
    wait_for_statuses(shop, "unknown", *["rejected"] * 3, *["paid"] * 3, "pending")
    calls = [shop.provider.calls.count(f"payment:{n}:1") for n in range(1, 9)]
    assert calls == [0, 1, 1, 1, 2, 2, 2, 1]
    assert "payment:4:1 was rejected: No such customer" in shop.log()
    failure = r"(failed|raised unexpected): .*payment:1:1 has an unknown result"
    shop.wait_until("the job has failed", lambda: re.search(failure, shop.log()))
    assert len(re.findall(failure, shop.log())) == 1
    with Client(shop.server.url) as client:
        assert not client.once("payment:1:1", 60).is_done()

    assert "5 attempts, of which 5 need your decision" in resolve(shop.environment).stdout
    shop.database.query("UPDATE payments SET amount = 50, payment_method = 'pm_card_visa' WHERE id < 4")
    assert "has the status requires_action" in resolve(shop.environment, "--new-attempts").stdout
    wait_for_statuses(shop, *["paid"] * 7, "pending")
    assert len(shop.provider.charges()) == len(shop.ledger()) == 7


@for_projects()
def test_other_id_types_and_a_prefix_need_only_the_documented_changes(shop: Shop) -> None:
    prefix = 'PREFIX = "' if shop.name == "celery" else "PREFIX = '"
    write(shop, {prefix: f"{prefix}shop:", "PAGE = 1000": "PAGE = 1"})
    shop.database.query("DELETE FROM payments")
    shop.start_webhook(free_port())
    shop.serve("worker")
    for kind, ids in IDS.items():
        schema = (EXAMPLE / "schema.sql").read_text()
        schema, columns = re.subn(r"\b(id|payment|after) INT\b", rf"\1 {kind}", schema)
        assert columns == 3
        shop.database.query(f"DROP SCHEMA public CASCADE; CREATE SCHEMA public; {schema}")
        rows = ", ".join(f"('{each}', 5000, 'cus_1', 'pm_usBankAccount_success')" for each in ids)
        shop.database.query(f"INSERT INTO payments VALUES {rows}")
        scheduler = shop.start(shop.command("scheduler"))
        # Only the webhook can record a bank payment as paid.
        wait_for_statuses(shop, "paid", "paid")
        scheduler.terminate()
        scheduler.wait()
        with Client(shop.server.url) as client:
            for each in ids:
                shop.wait_until("the job is done", client.once(f"shop:payment:{each}:1", 60).is_done)
        assert [str(row[0]) for row in shop.ledger()] == ids
    assert len(shop.provider.charges()) == 6
    assert "publishing failed" not in shop.log()


@for_projects()
def test_hung_database_connections_are_logged_and_replaced(shop: Shop) -> None:
    timeouts = {"Millis: 10_000": "Millis: 1_000", "query_timeout: 10_000": "query_timeout: 1_000"}
    if shop.name == "celery":
        timeouts = {"TIMEOUT = 10": "TIMEOUT = 1"}
    write(shop, QUICK_RETRIES[shop.name] | timeouts)
    relay = CountingRelay(shop.database)
    shop.environment["DATABASE_URL"], shop.concurrency = relay.url, 1
    shop.database.query("DELETE FROM payments WHERE id > 1")
    with relay.serving():
        shop.serve("scheduler", "worker")
        shop.wait_for_ledger(1)
        connections = relay.events.count("new connections")
        # The open connections and the next connection never reply again.
        relay.hung_connections = connections + 1
        add_payments(shop.database, 2, 2)
        shop.wait_for_ledger(2)
    assert re.search("Query read timeout|wait timeout expired", shop.log())
    assert shop.provider.charges() == ["payment:1:1", "payment:2:1"]
