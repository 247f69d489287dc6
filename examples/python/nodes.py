"""Server configuration for the examples."""

from __future__ import annotations

import os


def nodes() -> list[str]:
    """Returns the URLs in QUORLOCK_NODES, or an in-memory node if the variable is not set."""
    named = os.environ.get("QUORLOCK_NODES", "memory://")
    return [url.strip() for url in named.split(",")]
