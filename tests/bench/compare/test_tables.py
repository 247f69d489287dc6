"""Tests that tables.py rejects mixed results and edited figures, in a copy of the published files."""

from __future__ import annotations

import json
import shutil
import subprocess
import sys
from typing import TYPE_CHECKING

import pytest
from packages import ROOT

if TYPE_CHECKING:
    from pathlib import Path

RESULTS = "tests/bench/results"
PAGES = [
    "README.md",
    "docs/internals/benchmarks.md",
    "docs/operations/servers.md",
    "docs/payment-rates.svg",
    "tests/bench/README.md",
]


@pytest.fixture
def root(tmp_path: Path) -> Path:
    """Returns a directory with the results and the pages."""
    shutil.copytree(ROOT / RESULTS, tmp_path / RESULTS)
    for page in PAGES:
        (tmp_path / page).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(ROOT / page, tmp_path / page)
    return tmp_path


def error_of(root: Path, *arguments: str) -> str:
    """Runs tables.py, and returns its error message."""
    command = [sys.executable, str(ROOT / "tests/bench/tables.py"), f"--root={root}", *arguments]
    run = subprocess.run(command, capture_output=True, text=True, check=False)
    assert bool(run.returncode) == bool(run.stderr)
    return run.stderr


def prefix_first(path: Path, marker: str, prefix: str) -> None:
    """Inserts `prefix` after the first occurrence of `marker`."""
    path.write_text(path.read_text("utf-8").replace(marker, marker + prefix, 1), "utf-8")


@pytest.mark.parametrize(
    ("file", "field", "message"),
    [
        ("node", "version", "more than one version"),
        ("payments", "version", "more than one version"),
        ("jobs", "processor", "more than one machine"),
        ("c", "command", "results of another command"),
    ],
)
def test_mixed_results_are_rejected(root: Path, file: str, field: str, message: str) -> None:
    prefix_first(root / RESULTS / f"{file}.json", f'"{field}": "', "other ")
    assert message in error_of(root)


def test_a_kept_figure_names_its_version(root: Path) -> None:
    prefix_first(root / RESULTS / "engine.json", '"version": "', "other ")
    assert error_of(root) == ""
    assert "for Rust are from other" in (root / "docs/internals/benchmarks.md").read_text("utf-8")


def test_check_finds_an_edited_figure_until_the_page_is_written(root: Path) -> None:
    prefix_first(root / "README.md", "instant provider | ", "9")
    assert "README.md does not match" in error_of(root, "--check")
    assert (error_of(root), error_of(root, "--check")) == ("", "")


def test_large_run_is_optional(root: Path) -> None:
    path = root / RESULTS / "payments.json"
    sections = json.loads(path.read_text())
    sections.pop("large", None)
    path.write_text(json.dumps(sections))
    assert error_of(root) == ""
    assert "| 1,000,000 |" not in (root / "docs/internals/benchmarks.md").read_text("utf-8")
