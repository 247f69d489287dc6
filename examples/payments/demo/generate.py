"""Generates the demo's orders. The same seed always produces the same orders.

To save the default orders as a sample for `--orders`:

    python3 examples/payments/demo/generate.py > orders.jsonl
"""

from __future__ import annotations

import argparse
import json
import random
import sys

SEED = 20261124
ORDERS = 2000
SPAN_MS = 45_000
# Business customers pay many invoices at the same time, so they reach the limit per customer.
BUSINESSES = 12
INVOICES = 12

CHANNELS = ["web"] * 5 + ["app"] * 3 + ["api"] * 2
CURRENCIES = ["EUR"] * 6 + ["USD"] * 2 + ["GBP", "CHF", "SEK"]


def generate(seed: int = SEED, count: int = ORDERS, span_ms: int = SPAN_MS) -> list[dict]:
    """Returns realistic order requests, including duplicates, sorted by time."""
    rng = random.Random(seed)
    batches = [rng.randrange(span_ms // 10, span_ms * 9 // 10) for _ in range(5)]
    rows = []
    for number in range(1, count + 1):
        # A quarter of the orders arrive in batches, each within half a second.
        batch = rng.random() < 0.25
        at_ms = rng.choice(batches) + rng.randrange(500) if batch else rng.randrange(span_ms)
        business, invoice = divmod(number - 1, INVOICES)
        customer = rng.randrange(1, 400)
        if business < BUSINESSES:
            customer = 400 + business
            at_ms = span_ms * (business + 1) // (BUSINESSES + 2) + invoice
        row = {
            "at_ms": at_ms,
            "id": f"ord-{number:06}",
            "customer": f"cus-{customer:04}",
            "amount_cents": max(99, round(rng.lognormvariate(8.2, 0.9))),
            "currency": rng.choice(CURRENCIES),
            "channel": "batch" if batch else rng.choice(CHANNELS),
        }
        if rng.random() < 0.01:
            row["delay_ms"] = rng.randrange(6_000, 8_000)
        rows.append(row)
        chance = rng.random()
        if chance < 0.12:
            # Simulate double clicks.
            for _ in range(rng.choice([1, 1, 1, 2, 3])):
                rows.append(row | {"at_ms": at_ms + rng.randrange(0, 120)})
        elif chance < 0.17:
            # Simulate a client that retries after a timeout.
            rows.append(row | {"at_ms": at_ms + rng.randrange(1_000, 5_000)})
    return sorted(rows, key=lambda row: (row["at_ms"], row["id"]))


def main() -> None:
    """Writes the orders to standard output."""
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--seed", type=int, default=SEED)
    parser.add_argument("--orders", type=int, default=ORDERS)
    parser.add_argument("--span-ms", type=int, default=SPAN_MS)
    arguments = parser.parse_args()
    for row in generate(arguments.seed, arguments.orders, arguments.span_ms):
        sys.stdout.write(json.dumps(row, separators=(",", ":")) + "\n")


if __name__ == "__main__":
    main()
