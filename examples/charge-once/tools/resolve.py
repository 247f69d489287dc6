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

import psycopg
import stripe

PREFIX = "payment:"  # The same prefix as in your project.
NAME = re.compile(rf"{re.escape(PREFIX)}(.+):(\d+)")
#: Includes a payment that was cancelled, or paid by an earlier attempt, after its attempt had started.
OPEN = """SELECT id, started, amount, customer, status FROM payments
    WHERE status <> 'unpaid' AND started > recorded OR status = 'unknown' ORDER BY id"""
NEW_ATTEMPT = """UPDATE payments SET status = 'unpaid', attempt = greatest(attempt, recorded) + 1
    WHERE id = %s AND attempt = %s AND status IN ('unknown', 'rejected') RETURNING attempt"""
IN_LEDGER = """UPDATE payments SET status = 'paid' WHERE id = %s
    AND EXISTS (SELECT FROM ledger WHERE payment = payments.id AND ledger.status = 'paid')"""
KNOWN = """SELECT id::text FROM payments WHERE id = %s
    UNION SELECT payment::text FROM ledger WHERE payment = %s"""
RECORD = "SELECT record_result(%s, %s, %s, %s)"
DATABASE_URL = r"postgres(ql)?://(([\w.~!$&*+,;=:-]|%[0-9a-fA-F]{2})*@)?[^@]*"
RESULTS = {"succeeded": "paid", "requires_payment_method": "declined", "canceled": "declined"}


def intents_of(api: stripe.StripeClient, customer: str) -> list[tuple[str | None, int, str]]:
    """Returns the attempt's name, the amount and the status of each of a customer's PaymentIntents."""
    # Stripe's search can lag and miss a charge. A list cannot.
    pages = api.v1.payment_intents.list({"customer": customer, "limit": 100})
    return [
        (each.metadata.to_dict().get("attempt"), each.amount, each.status)
        for each in pages.auto_paging_iter()
    ]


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
    db: psycopg.Connection,
    api: stripe.StripeClient,
    row: tuple[object, int, int, str, str],
    retries: bool,
) -> tuple[str, bool]:
    """Resolves one attempt. Returns a description, and whether a person must decide."""
    payment, attempt, amount, customer, status = row
    intents = intents_of(api, customer)
    results: list[tuple[int, str]] = []
    is_unexpected, stalled = False, None
    # An earlier attempt can also have succeeded in the meantime.
    for name, cents, state in intents:
        if (match := NAME.fullmatch(name or "")) and match[1] == str(payment):
            number, result = int(match[2]), RESULTS.get(state, "pending")
            is_unexpected |= db.execute(RECORD, (payment, number, cents, result)).fetchone() == (True,)
            results.append((number, result))
            if result == "pending" and state != "processing":
                stalled = f"attempt {number} has the status {state}"
    own = [result for number, result in results if number == attempt]
    if is_unexpected or own.count("paid") > 1:
        return "this payment has an unexpected charge, which may need a refund", True
    if stalled:
        return f"{stalled}. Contact the customer, or cancel the charge in Stripe", True
    if status in ("unknown", "rejected") and db.execute(IN_LEDGER, (payment,)).rowcount:
        return "paid", False
    if own:
        return ", ".join(own), False
    # A worker that stores no name, or builds its names differently, may have made such a charge.
    for name, cents, state in intents:
        if RESULTS.get(state) == "declined":
            continue
        if name is None and cents == amount and status in ("unknown", "rejected", "pending"):
            return f"{customer} has a charge of this amount without an attempt's name. Check it", True
        if name is not None and not is_recognized(db, name):
            return f"{customer} has a charge with the unrecognized name {name}. Check PREFIX", True
    if status == "pending":
        return "pending, but Stripe has no such charge. Check STRIPE_API_KEY and the customer", True
    if status not in ("unknown", "rejected"):
        return f"not charged, and {status}", False
    if any(result == "pending" for _, result in results):
        return "an earlier attempt can still succeed. Cancel it in Stripe first", True
    if not retries:
        advice = "Correct the cause. " if status == "rejected" else ""
        return f"{status}, and Stripe has no charge. {advice}Pass --new-attempts to charge again", True
    if started := db.execute(NEW_ATTEMPT, (payment, attempt)).fetchone():
        return f"not charged. Started attempt {started[0]}", False
    return "not charged, but the payment's attempt or status has changed. Check its row", True


def main() -> int:
    """Returns the exit status."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument(
        "--new-attempts",
        action="store_true",
        help="charge unknown and rejected payments again if Stripe has no charge",
    )
    options = parser.parse_args()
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
        rows = db.execute(OPEN).fetchall()
        for row in rows:
            try:
                description, needs_decision = resolve(db, api, row, options.new_attempts)
            except stripe.InvalidRequestError as error:  # For example, the customer does not exist.
                description, needs_decision = f"Stripe rejected the request: {error}", True
            print(f"{PREFIX}{row[0]}:{row[1]}: {description}", flush=True)
            undecided += needs_decision
    print(f"checked {len(rows)} attempts, of which {undecided} need your decision")
    return 1 if undecided else 0


if __name__ == "__main__":
    try:
        sys.exit(main())
    except (psycopg.Error, stripe.StripeError) as failure:
        print(f"check the settings, and that schema.sql is loaded: {failure}", file=sys.stderr)
        sys.exit(2)
