"""Runs a Celery example that defines and publishes its tasks in one file, with a real worker."""

from __future__ import annotations

import subprocess
from typing import TYPE_CHECKING

from polling import wait_until
from process_groups import process_group

if TYPE_CHECKING:
    from pathlib import Path

TIMEOUT = 60


def publish_twice_and_work(python: str, directory: Path, tasks: int) -> str:
    """Runs `tasks.py` twice, and a worker until `tasks` tasks succeed. Returns the worker's log."""
    for _ in range(2):
        subprocess.run([python, "tasks.py"], cwd=directory, check=True, timeout=TIMEOUT)
    log = directory / "worker.log"
    command = [python, "-m", "celery", "-A", "tasks", "worker", "--loglevel=INFO", "--concurrency=1"]

    def has_finished() -> bool:
        text = log.read_text()
        return text.count(" succeeded in ") >= tasks or "ERROR" in text or worker.poll() is not None

    with (
        log.open("w") as output,
        process_group(command, cwd=directory, stdout=output, stderr=output) as worker,
    ):
        wait_until("the worker has run the tasks", has_finished, TIMEOUT)
        worker.terminate()
        worker.wait(TIMEOUT)
    text = log.read_text()
    assert text.count(" succeeded in ") == tasks, text
    assert "ERROR" not in text, text
    return text
