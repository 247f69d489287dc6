"""Asks Stripe about each attempt that has no result, and that no worker will retry.

Records the results that Stripe confirms, and lists the other payments. Exits with 1 if a payment
needs your decision, and with 2 after an error.
Needs the packages `stripe` and `psycopg`, and the projects' settings.
"""

from __future__ import annotations

import argparse
import os
import re
import sys
from typing import Any

import psycopg
import stripe

PREFIX = "payment:"  # The same prefix as in your project.
NAME = re.compile(rf"{re.escape(PREFIX)}(.+):(\d+)")
#: Includes a payment that was cancelled, or paid by an earlier attempt, after its attempt had started.
OPEN = """SELECT id, started, amount, customer, status, date_part('epoch', started_at) FROM payments
    WHERE (status <> 'unpaid' AND started > recorded) OR status = 'unknown' ORDER BY id"""
NEW_ATTEMPT = """UPDATE payments SET status = 'unpaid', attempt = greatest(attempt, recorded) + 1
    WHERE id = %s AND attempt = %s AND status IN ('unknown', 'rejected') RETURNING attempt"""
STATE = """SELECT status, (SELECT sum(amount) FROM ledger WHERE payment = p.id AND status = 'paid')
    FROM payments p WHERE id = %s"""
KNOWN = """SELECT id::text FROM payments WHERE id = %s
    UNION SELECT payment::text FROM ledger WHERE payment = %s"""
RECORD = "SELECT record_result(%s, %s, %s, %s)"
DATABASE_URL = r"postgres(ql)?://(([\w.~!$&*+,;=:-]|%[0-9a-fA-F]{2})*@)?[^@]*"
RESULTS = {"succeeded": "paid", "requires_payment_method": "declined", "canceled": "declined"}
RETRIABLE, UNSETTLED = ("unknown", "rejected"), ("unknown", "rejected", "pending")
CLOCK_SKEW, DAY = 300, 86_400  # In seconds.


def is_recognized(db: psycopg.Connection, name: str) -> bool:
    """Returns whether a name has the expected format and the ID of a payment or a ledger row."""
    if (match := NAME.fullmatch(name)) is None:
        return False
    try:
        row = db.execute(KNOWN, (match[1], match[1])).fetchone()
    except psycopg.DataError:
        return False
    return row == (match[1],)


def resolve(
    db: psycopg.Connection, api: stripe.StripeClient, row: tuple[Any, ...], retries: bool
) -> tuple[str, bool]:
    """Resolves one attempt. Returns a description, and whether a person must decide."""
    payment, attempt, amount, customer, status, started_at = row
    try:  # Stripe's search can lag and miss a charge. A list cannot.
        pages = api.v1.payment_intents.list({"customer": customer, "limit": 100})
        intents = [(each.metadata.to_dict().get("attempt"), each) for each in pages.auto_paging_iter()]
    except stripe.InvalidRequestError as error:
        has_no_customer = error.code == "resource_missing" or error.param == "customer"
        needs_decision = status in UNSETTLED or not has_no_customer
        return f"{status}, and Stripe rejected the request: {error}", needs_decision
    results: list[tuple[int, str]] = []
    is_unexpected, stalled, charged = False, None, 0
    with db.transaction():  # A timeout must not leave an unexpected charge recorded but unreported.
        for name, intent in intents:  # An earlier attempt can also have succeeded in the meantime.
            if (match := NAME.fullmatch(name or "")) and match[1] == str(payment):
                number, result = int(match[2]), RESULTS.get(intent.status, "pending")
                [(alert,)] = db.execute(RECORD, (payment, number, intent.amount, result))
                is_unexpected |= alert
                charged += intent.amount if result == "paid" else 0
                results.append((number, result))
                if result == "pending" and intent.status != "processing":
                    stalled = f"attempt {number} has the status {intent.status}"
        new_status, in_ledger = db.execute(STATE, (payment,)).fetchone() or (status, None)
    own = [result for number, result in results if number == attempt]
    if is_unexpected or own.count("paid") > 1:
        return "this payment has an unexpected charge, which may need a refund", True
    if stalled:
        return f"{stalled}. Contact the customer, or cancel the charge in Stripe", True
    if status in UNSETTLED and in_ledger is not None:
        if new_status == "paid" and charged == amount:
            return "paid", False
        amounts = f"the amount is {amount} cents, the ledger has {in_ledger}, and Stripe has {charged}"
        advice = "Add a new payment if more is owed, and set this payment to paid"
        return f"{amounts}. {'Check the pending charge' if new_status == 'pending' else advice}", True
    if own and new_status not in RETRIABLE:
        return ", ".join(own), False
    if status == "rejected" and attempt > 1:  # Only Stripe can still have the first attempt's time.
        first = f"{PREFIX}{payment}:1"
        started_at = min((intent.created for name, intent in intents if name == first), default=None)
    # Your support team, or a worker that builds its names differently, may have charged this payment.
    for name, intent in intents:
        if RESULTS.get(intent.status) == "declined":
            continue
        if started_at and status not in ("unknown", "pending"):
            # A later charge matters only before a new attempt. An earlier charge is for something else.
            delay = intent.created - started_at
            if delay < -CLOCK_SKEW or (delay > DAY and status != "rejected"):
                continue
        if name is None and intent.amount == amount and status in UNSETTLED:
            return f"{customer} has a charge of this amount without a name. Check {intent.id}", True
        if name is not None and not is_recognized(db, name):
            return f"{customer} has a charge with the unrecognized name {name}. Check PREFIX", True
    if status == "pending":
        return "pending, but Stripe has no such charge. Check STRIPE_API_KEY and the customer", True
    if any(result == "pending" for _, result in results):
        return "an earlier attempt can still succeed. Cancel it in Stripe first", True
    if status not in RETRIABLE:
        return f"{status}, and Stripe has no charge with this name", False
    if not retries:
        advice = "Correct the cause. " if status == "rejected" else ""
        return f"{status}, and Stripe has no charge. {advice}Pass --new-attempts to charge again", True
    if started := db.execute(NEW_ATTEMPT, (payment, attempt)).fetchone():
        return f"not charged. Started attempt {started[0]}", False
    return "not charged, but the payment's attempt or status has changed. Check its row", True


def main() -> int:
    """Returns the exit status."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("ids", nargs="*", metavar="ID", help="check only these payments")
    purpose = "charge unknown and rejected payments again if Stripe has no charge"
    parser.add_argument("--new-attempts", action="store_true", help=purpose)
    options = parser.parse_intermixed_args()
    database_url, key, url = (
        os.environ.get(name, "").strip()
        for name in ("DATABASE_URL", "STRIPE_API_KEY", "STRIPE_API_URL")
    )
    # psycopg's error for an invalid URL can contain the password.
    if not re.fullmatch(DATABASE_URL, database_url):
        parser.error("set DATABASE_URL to a postgresql:// URL with a percent-encoded password")
    # The stand-in would report every real payment as not charged.
    if options.new_attempts and not (key or url):
        parser.error("--new-attempts needs STRIPE_API_KEY, or the stand-in's address in STRIPE_API_URL")
    url = url or ("https://api.stripe.com" if key else "http://127.0.0.1:12111")
    api = stripe.StripeClient(
        key or "sk_test_local", base_addresses={"api": url}, max_network_retries=2
    )
    undecided = 0
    with psycopg.connect(
        database_url, autocommit=True, prepare_threshold=None, connect_timeout=10
    ) as db:
        rows = [row for row in db.execute(OPEN) if not options.ids or str(row[0]) in options.ids]
        if missing := set(options.ids) - {str(row[0]) for row in rows}:
            parser.error(f"no attempt to resolve for {sorted(missing)}. For {PREFIX}42:1, pass 42")
        for row in rows:
            description, needs_decision = resolve(db, api, row, options.new_attempts)
            print(f"{PREFIX}{row[0]}:{row[1]}: {description}", flush=True)
            undecided += needs_decision
    print(f"checked {len(rows)} attempts, of which {undecided} need your decision")
    return 1 if undecided else 0


if __name__ == "__main__":
    try:
        sys.exit(main())
    except (psycopg.Error, stripe.StripeError) as failure:
        print(f"{failure}\nRetry, or check the settings and that schema.sql is loaded", file=sys.stderr)
        sys.exit(2)
