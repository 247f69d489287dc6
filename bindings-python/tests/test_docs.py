"""Runs the examples in the docstrings, and every `python` block of every Markdown page.

Select a page with `-k`, for example `pytest tests/test_docs.py -k guides/celery.md`.

Each block runs as a program in an empty directory. Test servers replace `127.0.0.1:7001` to `:7003`
and `:6379`, and `redis://localhost`. A block that names another server fails. If a different test
runs a block, put the line `<!-- test: PATH -->` before the block. That test must mention the page's
file name.
"""

from __future__ import annotations

import doctest
import importlib
import pkgutil
from pathlib import Path
from typing import TYPE_CHECKING

import pytest
import quorlock
from pages import ROOT, Block, Runner, blocks, pages, start_runner

if TYPE_CHECKING:
    from collections.abc import Iterator

BLOCKS = [block for page in pages() for block in blocks(page)]
MODULES = [
    module.name
    for module in pkgutil.walk_packages(quorlock.__path__, "quorlock.")
    # Importing `django_celery_beat` requires a configured Django project.
    if not module.name.endswith(("._quorlock", ".django_celery_beat"))
]


@pytest.mark.filterwarnings("default")
@pytest.mark.parametrize("name", ["quorlock", *MODULES])
def test_docstrings(name: str) -> None:
    assert doctest.testmod(importlib.import_module(name)).failed == 0


@pytest.fixture(scope="module")
def runner() -> Iterator[Runner]:
    with start_runner() as runner:
        yield runner


@pytest.mark.parametrize("block", [block for block in BLOCKS if not block.test], ids=str)
def test_block_runs(block: Block, runner: Runner, tmp_path: Path) -> None:
    # The blank lines make the line numbers in a traceback match the page.
    runner.run("\n" * block.line + block.code, tmp_path)


@pytest.mark.parametrize("block", [block for block in BLOCKS if block.test], ids=str)
def test_dedicated_test_mentions_the_page(block: Block) -> None:
    assert block.test is not None
    assert Path(block.page).name in (ROOT / block.test).read_text()


@pytest.mark.parametrize(
    ("code", "message"),
    [
        ("assert 1 == 2", "AssertionError"),
        ("raise SystemExit(3)", "SystemExit: 3"),
        ("import threading; threading.Thread(target=lambda: 1 / 0).start()", "ZeroDivisionError"),
        ("print('redis://127.0.0.1:7004')", "not a test server"),
        # Raises only the audit event, and opens no connection.
        ("import sys; sys.audit('socket.connect', None, ('127.0.0.1', 0))", "not a test server"),
    ],
    ids=["exception", "exit-status", "thread", "url", "connection"],
)
def test_runner_reports_failure(code: str, message: str, runner: Runner, tmp_path: Path) -> None:
    with pytest.raises(AssertionError, match=message):
        runner.run(code, tmp_path)
