"""Records the steps of a task page's example, and kills its process once at each of two points."""

import contextlib
import os
import signal
import time
from pathlib import Path


def _record(*words: object) -> None:
    with Path("events").open("a") as events:
        events.write(" ".join(map(str, (os.getpid(), *words))) + "\n")


def _die_once(point: str) -> None:
    with contextlib.suppress(FileExistsError):
        Path(point).touch(exist_ok=False)
        _record("killed")
        os.kill(os.getpid(), signal.SIGKILL)


def work() -> None:
    """Replaces the example's work. The first process to get here dies."""
    time.sleep(0.3)
    _die_once("during-work")


def report(*words: object) -> None:
    """Replaces `print`. The first process to finish a job dies."""
    _record(*words)
    if str(words[0]).startswith("finished"):
        _die_once("after-work")


def pause() -> None:
    """Waits while the file `pause` exists."""
    while Path("pause").exists():
        _record("paused")
        time.sleep(0.05)
