"""Adds the demo's modules to the import path, and provides the sample orders file."""

import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[3]
DEMO = ROOT / "examples/payments/demo"
sys.path.insert(0, str(DEMO))
sys.path.append(str(DEMO.parent / "python"))


@pytest.fixture(scope="session")
def sample_orders(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Returns a file with the default orders, generated as the README describes."""
    path = tmp_path_factory.mktemp("sample") / "orders.jsonl"
    path.write_bytes(subprocess.check_output([sys.executable, DEMO / "generate.py"]))
    return path
