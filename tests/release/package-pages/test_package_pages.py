"""Follows the README and the PyPI and npm pages in empty environments, with the packages they name.

`PACKAGES` is the directory with the wheel and the npm tarballs.
"""

import os
import re
import shlex
import subprocess
import sys
from pathlib import Path

import pytest
from celery_examples import publish_twice_and_work
from installed import native
from pages import ROOT, blocks
from servers import Servers

PACKAGES = Path(os.environ["PACKAGES"]).resolve()
README = "README.md"
PYPI_PAGE = "bindings-python/README.md"
NPM_PAGE = "bindings-node/README.md"


@pytest.fixture
def server(monkeypatch):
    for name in ("PYTHONPATH", "NODE_PATH"):
        monkeypatch.delenv(name, raising=False)
    with Servers(1) as servers:
        yield servers.urls[0]


def examples(page, language, server):
    found = [block.code.replace("redis://127.0.0.1:6379", server) for block in blocks(page, language)]
    assert all(re.findall(r"redis://[\w.:]+", code)[0] == server for code in found)
    return found


def prints_twice(command, directory, text):
    for _ in range(2):
        assert text in subprocess.check_output(command, cwd=directory, text=True, timeout=60)


@pytest.mark.parametrize(
    ("page", "locked", "charged"),
    [
        (PYPI_PAGE, "locked with fencing token", "charging invoice 42"),
        (README, "Only one process at a time", "charging payment 42"),
    ],
    ids=["pypi", "readme"],
)
def test_the_page_locks_and_charges_once_with_celery(page, locked, charged, server, tmp_path):
    subprocess.run([sys.executable, "-m", "venv", tmp_path / "env"], check=True)
    python = str(tmp_path / "env/bin/python3")
    pip = [python, "-m", "pip", "install", "--quiet", "--disable-pip-version-check"]
    _, *libraries = re.findall(r"pip install ([^`\n]+)", (ROOT / page).read_text())
    lock, tasks = examples(page, "python", server)

    subprocess.run([*pip, "--no-index", f"--find-links={PACKAGES}", "quorlock"], check=True)
    prints_twice([python, "-c", lock], tmp_path, locked)

    for arguments in libraries:
        subprocess.run([*pip, *shlex.split(arguments)], check=True)
    (tmp_path / "tasks.py").write_text(tasks)
    assert publish_twice_and_work(python, tmp_path, 1).count(charged) == 1
    prints_twice([python, "tasks.py"], tmp_path, "already queued, running or paid")


def npm_install(directory, *arguments):
    (directory / "package.json").write_text("{}")
    (main,) = PACKAGES.glob("quorlock-[0-9]*.tgz")
    install = ["npm", "install", "--no-audit", "--no-fund", main, native(PACKAGES), *arguments]
    subprocess.run(install, cwd=directory, check=True)


def test_the_readme_charges_once_with_bullmq(server, tmp_path):
    (libraries,) = re.findall(r"`npm install ([^`]+)`", (ROOT / README).read_text())
    npm_install(tmp_path, *libraries.split())
    (code,) = examples(README, "js", server)
    port = server.rsplit(":", 1)[1]
    (tmp_path / "orders.mjs").write_text(code.replace("port: 6379", f"port: {port}"))
    for output in (
        "charging order 42 with key order-42",
        "order 42 is already queued, running or paid",
    ):
        printed = subprocess.check_output(["node", "orders.mjs"], cwd=tmp_path, text=True, timeout=60)
        assert printed.splitlines() == [output]


def test_the_npm_page_locks(server, tmp_path):
    npm_install(tmp_path, "--offline")
    (lock,) = examples(NPM_PAGE, "js", server)
    (tmp_path / "main.mjs").write_text(lock)
    prints_twice(["node", "main.mjs"], tmp_path, "holding the lock with fencing token")
