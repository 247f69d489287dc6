"""Builds and parses an attempt's name, which is its lock's name and its idempotency key."""

import re

PREFIX = "payment:"  # tools/resolve.py needs the same prefix.


def name_of(payment: object, attempt: int) -> str:
    """Returns a name such as `payment:3:1`."""
    return f"{PREFIX}{payment}:{attempt}"


def parse_name(name: str) -> tuple[str, int] | None:
    """Returns the payment's ID and the attempt. PostgreSQL converts the ID to its column's type."""
    match = re.fullmatch(rf"{re.escape(PREFIX)}(.+):(\d+)", name)
    return (match[1], int(match[2])) if match else None
