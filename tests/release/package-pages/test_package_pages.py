"""Follows the PyPI and npm pages in empty environments, with only the packages that the pages name.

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


def test_the_pypi_page_locks_and_charges_its_invoice_once(server, tmp_path):
    subprocess.run([sys.executable, "-m", "venv", tmp_path / "env"], check=True)
    python = str(tmp_path / "env/bin/python3")
    pip = [python, "-m", "pip", "install", "--quiet", "--disable-pip-version-check"]
    _, *libraries = re.findall(r"pip install ([^`\n]+)", (ROOT / PYPI_PAGE).read_text())
    lock, tasks = examples(PYPI_PAGE, "python", server)

    subprocess.run([*pip, "--no-index", f"--find-links={PACKAGES}", "quorlock"], check=True)
    prints_twice([python, "-c", lock], tmp_path, "locked with fencing token")

    for arguments in libraries:
        subprocess.run([*pip, *shlex.split(arguments)], check=True)
    (tmp_path / "tasks.py").write_text(tasks)
    assert publish_twice_and_work(python, tmp_path, 1).count("charging invoice 42") == 1
    prints_twice([python, "tasks.py"], tmp_path, "already queued, running or paid")


def test_the_npm_page_locks(server, tmp_path):
    (tmp_path / "package.json").write_text("{}")
    (main,) = PACKAGES.glob("quorlock-[0-9]*.tgz")
    install = ["npm", "install", "--offline", "--no-audit", "--no-fund", main, native(PACKAGES)]
    subprocess.run(install, cwd=tmp_path, check=True)
    (lock,) = examples(NPM_PAGE, "js", server)
    (tmp_path / "main.mjs").write_text(lock)
    prints_twice(["node", "main.mjs"], tmp_path, "holding the lock with fencing token")
