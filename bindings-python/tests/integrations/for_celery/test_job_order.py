"""Runs the Celery examples of job-order.md and job-queues.md, with failures and kills.

`job_order_shop.py` contains the scenarios. They share one worker and run concurrently, to save time.
"""

from __future__ import annotations

import json
import sqlite3
import subprocess
import sys
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
from pages import ROOT, blocks, start_runner

HERE = Path(__file__).parent
MODELS = """
from django.db import models

class Account(models.Model):
    balance = models.IntegerField()
"""


@pytest.fixture(scope="module")
def outcomes(tmp_path_factory: pytest.TempPathFactory) -> Any:
    directory = tmp_path_factory.mktemp("shop")
    command = [sys.executable, "-m", "quorlock", "schema", "--dialect", "sqlite"]
    with closing(sqlite3.connect(directory / "shop.sqlite3")) as db:
        db.executescript(subprocess.check_output(command, text=True))
    (directory / "polling.py").symlink_to(ROOT / "tests/support/python/polling.py")

    with start_runner() as runner:
        runner.write(MODELS, directory / "shop/models.py")
        debit = [block for block in blocks("docs/guides/job-queues.md") if block.test]
        for block in [*blocks("docs/guides/job-order.md"), *debit]:
            code = block.code
            if block.page.endswith("job-order.md"):
                # Only this duration differs from the page.
                code = code.replace("default_retry_delay=5", "default_retry_delay=0.05")
            runner.write(code, directory / code.splitlines()[0].removeprefix("# "))
        runner.run((HERE / "job_order_shop.py").read_text(), directory)
    return json.loads((directory / "outcomes.json").read_text())


def test_items_run_once_and_in_order(outcomes: Any) -> None:
    assert outcomes["order of recipe"] == [0, 1, 2, 3, 4]


def test_control_with_a_plain_key_runs_out_of_order(outcomes: Any) -> None:
    order = outcomes["order of control"]
    assert order != sorted(order)


def test_sweep_resumes_blocked_and_unpublished_keys(outcomes: Any) -> None:
    assert outcomes["before the sweep"] == [[], [], []]
    assert outcomes["after the sweep"] == [[1], [0], []]


def test_repeated_debit_succeeds_and_is_applied_once(outcomes: Any) -> None:
    assert outcomes["debits"] == [["SUCCESS", "SUCCESS"], 70]
