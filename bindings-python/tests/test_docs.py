"""Every example in the documentation runs."""

from __future__ import annotations

import doctest
import importlib
import pkgutil
import re
import sqlite3
import subprocess
import sys
from pathlib import Path

import pytest
import quorlock

BINDING = Path(__file__).parents[1]
ROOT = BINDING.parent
DOCUMENTS = [BINDING / "README.md", ROOT / "README.md", ROOT / "docs" / "guides" / "web-requests.md"]
BLOCKS = [
    block
    for document in DOCUMENTS
    for block in re.findall(r"```python\n(.*?)```", document.read_text(), re.DOTALL)
]
MODULES = [
    module.name
    for module in pkgutil.walk_packages(quorlock.__path__, "quorlock.")
    if not module.name.endswith("._quorlock")
]


@pytest.mark.filterwarnings("default")
@pytest.mark.parametrize("name", ["quorlock", *MODULES])
def test_docstrings(name: str) -> None:
    assert doctest.testmod(importlib.import_module(name)).failed == 0


@pytest.mark.parametrize("block", BLOCKS)
def test_documents(block: str) -> None:
    # Each in a process of its own, as its reader runs it: what one example
    # leaves locked in memory does not keep the next one waiting.
    done = subprocess.run([sys.executable, "-c", block], capture_output=True, text=True, timeout=60)
    assert done.returncode == 0, done.stderr


def test_the_fencing_statement_tells_a_late_writer() -> None:
    text = (ROOT / "docs" / "guarantees.md").read_text()
    (statement,) = re.findall(r"```sql\n(.*?)```", text, re.DOTALL)
    store = sqlite3.connect(":memory:")
    store.execute("CREATE TABLE fences (resource TEXT PRIMARY KEY, token BIGINT)")
    told = [store.execute(statement, ("a", token)).fetchall() for token in (7, 7, 9, 8, 9)]
    assert told == [[(7,)], [(7,)], [(9,)], [], [(9,)]]
