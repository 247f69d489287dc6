"""Runs the Flask and Django applications of `docs/guides/celery.md` with a worker."""

from __future__ import annotations

import re
import subprocess
import sys
from pathlib import Path

GUIDE = (Path(__file__).parents[3] / "docs" / "guides" / "celery.md").read_text()
BLOCKS = re.findall(r"```python\n(.*?)```", GUIDE, re.DOTALL)
(FLASK,) = (block for block in BLOCKS if "from flask" in block)
(DJANGO,) = (block for block in BLOCKS if "from django" in block)

WORKER = """
import queue
from celery import signals
from celery.contrib.testing.worker import start_worker

app.conf.broker_transport_options = {"polling_interval": 0.01}
outcomes = queue.Queue()
signals.task_postrun.connect(lambda state, retval, **_: outcomes.put((state, retval)), weak=False)

def next_result():
    while (outcome := outcomes.get(timeout=30))[0] == "IGNORED":
        pass
    return outcome[1]

with start_worker(app, perform_ping_check=False):
"""

USE_FLASK = """
    with client.mutex("report:monday"):
        assert flask_app.test_client().post("/reports/monday").json["id"]
        assert outcomes.get(timeout=30)[0] == "IGNORED"
    assert next_result() == "shop holds report:monday"
"""

USE_DJANGO = """
    with transaction.atomic():
        pay(1)
        transaction.set_rollback(True)
    with client.mutex("order:2"):
        pay(2)
        assert outcomes.get(timeout=30)[0] == "IGNORED"
    assert next_result() == "order:2"
    pay_without_duplicates(3)
    assert next_result() == "order:3"
"""

DJANGO_SETTINGS = """
SECRET_KEY = "test"
DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "shop.sqlite3"}}
CELERY_BROKER_URL = "memory://"
"""


def run(program: str, directory: Path) -> None:
    command = [sys.executable, "-c", program]
    done = subprocess.run(command, cwd=directory, capture_output=True, text=True, timeout=120)
    assert done.returncode == 0, done.stderr


def test_flask_tasks_have_their_context_and_their_lock(tmp_path: Path) -> None:
    run(FLASK + WORKER + USE_FLASK, tmp_path)


def test_django_tasks_are_sent_on_commit_and_locked(tmp_path: Path) -> None:
    (tmp_path / "shop").mkdir()
    (tmp_path / "shop" / "settings.py").write_text(DJANGO_SETTINGS)
    run(DJANGO + WORKER + USE_DJANGO, tmp_path)
