"""Runs inside the Python programs of a benchmark. `round_gate.mjs` does the same for Node.js."""

from pathlib import Path


def wait_for_round() -> None:
    """Replaces a scheduler's sleep. Returns when the benchmark closes the named pipe `gate`."""
    Path("gate").read_bytes()
