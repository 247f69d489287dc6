"""Asks Stripe about each attempt that has no result, and that no worker will retry.

Records the results that Stripe confirms, and lists the other payments. Exits with 1 if a payment
needs your decision. Needs the packages `stripe` and `psycopg`, and the projects' settings.
"""

from __future__ import annotations

import argparse
import os
import sys

import psycopg
import stripe

#: Includes a payment that was cancelled, or paid by an earlier attempt, after its attempt had started.
OPEN = """SELECT id, started, amount, customer, status FROM payments
    WHERE status <> 'unpaid' AND started > recorded ORDER BY id"""
NEW_ATTEMPT = """UPDATE payments SET status = 'unpaid', attempt = attempt + 1
    WHERE id = %s AND attempt = %s AND status = 'unknown'"""
RESULTS = {"succeeded": "paid", "requires_payment_method": "declined", "canceled": "declined"}


def intents_of(api: stripe.StripeClient, customer: str) -> list[tuple[str | None, int, str]]:
    """Returns the attempt's name, the amount and the result of each of a customer's PaymentIntents."""
    # Stripe's search can lag and miss a charge. A list cannot.
    pages = api.v1.payment_intents.list({"customer": customer, "limit": 100})
    return [
        (each.metadata.to_dict().get("attempt"), each.amount, RESULTS.get(each.status, "pending"))
        for each in pages.auto_paging_iter()
    ]


def resolve(
    db: psycopg.Connection, api: stripe.StripeClient, row: tuple[int, int, int, str, str], retries: bool
) -> tuple[str, bool]:
    """Resolves one attempt. Returns a description, and whether a person must decide."""
    payment, attempt, amount, customer, status = row
    intents = intents_of(api, customer)
    found = [
        (cents, result) for name, cents, result in intents if name == f"payment:{payment}:{attempt}"
    ]
    if found:
        results = [result for _, result in found]
        is_unexpected = results.count("paid") > 1
        for cents, result in found:
            cursor = db.execute(
                "SELECT record_result(%s, %s, %s, %s)", (payment, attempt, cents, result)
            )
            is_unexpected |= cursor.fetchone() == (True,)
        advice = ". This charge was unexpected, and may need a refund" if is_unexpected else ""
        return f"{', '.join(results)}{advice}", is_unexpected
    if status not in ("unknown", "pending"):
        return f"not charged, and {status}", False
    # A worker that did not store the attempt's name may have made such a charge.
    if any(
        name is None and cents == amount and result != "declined" for name, cents, result in intents
    ):
        return f"{customer} has a charge of this amount without an attempt's name. Check it", True
    if retries and db.execute(NEW_ATTEMPT, (payment, attempt)).rowcount:
        return f"not charged. Started attempt {attempt + 1}", False
    return "Stripe has no charge. Pass --new-attempts to charge the payment again", True


def main() -> int:
    """Returns the exit status."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument(
        "--new-attempts",
        action="store_true",
        help="charge unknown payments again if Stripe has no charge",
    )
    options = parser.parse_args()
    database_url, key, url = (
        os.environ.get(name, "").strip()
        for name in ("DATABASE_URL", "STRIPE_API_KEY", "STRIPE_API_URL")
    )
    if not database_url:
        parser.error("set the environment variable DATABASE_URL")
    url = url or ("https://api.stripe.com" if key else "http://127.0.0.1:12111")
    api = stripe.StripeClient(
        key or "sk_test_local", base_addresses={"api": url}, max_network_retries=2
    )
    undecided = 0
    with psycopg.connect(database_url, autocommit=True, prepare_threshold=None) as db:
        rows = db.execute(OPEN).fetchall()
        for row in rows:
            try:
                description, needs_decision = resolve(db, api, row, options.new_attempts)
            except stripe.InvalidRequestError as error:  # For example, the customer does not exist.
                description, needs_decision = f"Stripe rejected the request: {error}", True
            print(f"payment:{row[0]}:{row[1]}: {description}", flush=True)
            undecided += needs_decision
    print(f"checked {len(rows)} attempts, of which {undecided} need your decision")
    return 1 if undecided else 0


if __name__ == "__main__":
    sys.exit(main())
