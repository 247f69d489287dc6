"""Tests ignore a contributor's environment, however they are started."""

import json
import os
import re
import subprocess
import sys
from pathlib import Path

import pytest
from clean_environment import MARKER
from servers import Servers

ROOT = Path(__file__).resolve().parents[2]
EXPORTED = [
    "CELERY_BROKER_URL",
    "CELERY_CONFIG_MODULE",
    "DATABASE_URL",
    "DJANGO_SETTINGS_MODULE",
    "MYSQL_PWD",
    "OTEL_SDK_DISABLED",
    "PGHOST",
    "PROMETHEUS_MULTIPROC_DIR",
    "QUORLOCK_KEY_PREFIX",
    "QUORLOCK_NODES",
    "REDIS_URL",
    "REDISCLI_AUTH",
    "RQ_REDIS_URL",
    "dramatiq_queue_prefetch",
    "prometheus_multiproc_dir",
]
PRINT = "import json, os; print(json.dumps(dict(os.environ)))"
PYTEST = [sys.executable, "-m", "pytest", "-s", "-p", "no:cacheprovider", "test_sample.py", "-c"]
STARTS = {
    "pytest": [*PYTEST, ROOT / "pytest.ini"],
    "pytest in the binding": [*PYTEST, ROOT / "bindings-python/pyproject.toml"],
    "Python program": [sys.executable, "-c", f"import servers; {PRINT}"],
    "Node.js": ["node", "-r", ROOT / "tests/support/node", "-p", "JSON.stringify(process.env)"],
}


def start(how, directory, variables, test=PRINT):
    """Runs a test as from a contributor's shell, and returns its output."""
    (directory / "test_sample.py").write_text(f"def test_sample():\n    {test}\n")
    shell = {name: value for name, value in os.environ.items() if name != MARKER}
    shell["PYTHONPATH"] = str(ROOT / "tests/support/python")
    return subprocess.check_output(STARTS[how], cwd=directory, env=shell | variables, text=True)


def environment_of(how, directory, variables):
    return json.loads(re.search(r"\{.*\}", start(how, directory, variables))[0])


@pytest.mark.parametrize("how", STARTS)
def test_only_the_settings_of_the_tests_remain(how, tmp_path):
    rules = [ROOT / "Makefile", *ROOT.glob("*/*.mk"), *ROOT.glob("tests/*/*.mk")]
    text = "".join(path.read_text() for path in rules)
    settings = set(re.findall(r"\b(QUORLOCK_\w+) ?[:?]?=", text))
    assert "QUORLOCK_LONG" in settings
    variables = dict.fromkeys([*EXPORTED, *settings], "1") | {"no_proxy": "example.invalid"}
    found = environment_of(how, tmp_path, variables)
    assert found.keys() & {*EXPORTED, *settings} == settings
    assert found["no_proxy"] == found["NO_PROXY"] == "example.invalid,127.0.0.1,localhost,::1"


@pytest.mark.parametrize("how", ["Python program", "Node.js"])
def test_a_child_process_keeps_the_variables_from_its_test(how, tmp_path):
    found = environment_of(how, tmp_path, {MARKER: "1", "QUORLOCK_NODES": "memory://"})
    assert found["QUORLOCK_NODES"] == "memory://"


def test_celery_does_not_use_an_exported_broker(tmp_path):
    with Servers(2) as servers:
        exported, intended = servers.servers
        test = f"import celery; celery.Celery(broker={intended.url!r}).send_task('pay')"
        start("pytest", tmp_path, {"CELERY_BROKER_URL": exported.url}, test)
        assert [server.command("LLEN", "celery") for server in servers.servers] == [b":0", b":1"]
