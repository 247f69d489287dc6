"""Runs pytest with the plugin's entry point installed, and runs the tests in docs/guides/testing.md."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from pathlib import Path

from pages import blocks

BINDING = Path(__file__).parents[1]

# pytest imports this file before the examples, and runs its tests in order.
FIXTURE_TESTS = """
import asyncio, sys
import pytest

guards = []
was_imported = "quorlock" in sys.modules

def test_plugin_does_not_import_quorlock():
    assert not was_imported

@pytest.mark.parametrize("run", [1, 2])
def test_each_test_has_an_empty_node(quorlock_client, run):
    quorlock_client.once("job", retention=60).begin().complete()

def test_fixtures_share_a_node(quorlock_url, quorlock_client, quorlock_async_client):
    from quorlock import Client

    guards.append(quorlock_client.mutex("a").acquire())
    guards.append(asyncio.run(quorlock_async_client.mutex("b").acquire()))
    with Client([quorlock_url]) as other:
        assert {lock.resource for lock in other.locks().locks} == {"a", "b"}

def test_clients_were_closed():
    assert [guard.loss for guard in guards] == ["closed", "closed"]
"""


def install_entry_point(directory: Path) -> None:
    """Writes the metadata that pip would write for the entry point in pyproject.toml."""
    project = (BINDING / "pyproject.toml").read_text()
    ((name, module),) = re.findall(r'^\[project.entry-points.pytest11\]\n(\w+) = "(.+)"', project, re.M)
    assert re.search(rf'^python-packages = .*"{module}"', project, re.M)
    metadata = directory / "quorlock-0.dist-info"
    metadata.mkdir()
    (metadata / "METADATA").write_text("Metadata-Version: 2.1\nName: quorlock\nVersion: 0\n")
    (metadata / "entry_points.txt").write_text(f"[pytest11]\n{name} = {module}\n")


def run_pytest(directory: Path) -> str:
    """Runs the tests in `directory` without other plugins except AnyIO, and returns the output."""
    install_entry_point(directory)
    command = [sys.executable, "-m", "pytest", "-q", "-W", "error", "-p", "quorlock", "-p", "anyio"]
    environment = {**os.environ, "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    result = subprocess.run(
        command, cwd=directory, env=environment, capture_output=True, text=True, timeout=120
    )
    assert result.returncode == 0, result.stdout + result.stderr
    return result.stdout


def test_fixtures_and_the_examples_in_the_guide(tmp_path: Path) -> None:
    page = "docs/guides/testing.md"
    files = [path.read_text() for path in sorted((BINDING.parent / "examples/testing").glob("*.py"))]
    assert files
    this_file = "bindings-python/tests/test_pytest_plugin.py"
    examples = [block.code for block in blocks(page) if block.test == this_file]
    for number, source in enumerate([FIXTURE_TESTS, *examples, *files]):
        (tmp_path / f"test_{number}.py").write_text(source)
    count = "".join([(BINDING.parent / page).read_text(), *files]).count("def test_")
    assert f"{5 + count} passed" in run_pytest(tmp_path)
