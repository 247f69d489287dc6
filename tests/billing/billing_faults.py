"""Runs inside the Celery programs. Records their steps, injects faults, and runs the other jobs.

`history.py` describes the events. `billing_faults.mjs` does the same for BullMQ.
"""

from __future__ import annotations

import contextlib
import json
import os
import signal
import sys
import time
from pathlib import Path
from typing import TYPE_CHECKING, Any

import psycopg
from celery import current_app, signals

if TYPE_CHECKING:
    from collections.abc import Callable, Generator

    from celery import Celery

IS_SCHEDULER = sys.argv[0] == "scheduler.py"
_SETTINGS = json.loads(Path("settings.json").read_text())
_EVENTS = os.open("events", os.O_WRONLY | os.O_APPEND)
_DECLINED, _FAILING = set(_SETTINGS["declined"]), set(_SETTINGS["failing"])
_CHARGE = "tasks.charge"
#: The state of this process: its job or the start of its publishing call, and its connection.
_current: dict[str, Any] = {}


def observe(app: Celery) -> None:
    """Records the jobs of `app`, and defines the task that forms the standing queue."""

    def run_other() -> None:
        time.sleep(_SETTINGS["other_seconds"])
        if not Path("draining").exists():
            other.delay()

    def run_nothing() -> None:
        pass

    def on_ready(**_: object) -> None:
        if _is_first("others"):
            for _index in range(_SETTINGS["others"]):
                other.delay()
        _record("ready")

    app.task(name="nothing")(run_nothing)
    other = app.task(name="other")(run_other)
    signals.worker_ready.connect(on_ready, weak=False)
    signals.before_task_publish.connect(_before_send)
    signals.after_task_publish.connect(_after_send)
    signals.task_prerun.connect(_delivered)
    signals.task_postrun.connect(_ended)


def publish(call: Callable[..., object], *lock: object, args: tuple[int, int], **options: Any) -> None:
    """Makes the scheduler's publishing call."""
    if "began" not in _current:
        # Celery imports its transport during the first send, which can outlast the shortened TTL.
        current_app.send_task("nothing")
    _current["began"] = began = time.monotonic()
    is_duplicate = False
    try:
        is_duplicate = call(*lock, args=args, **options) is None
    finally:
        if not is_duplicate:
            _record("returned", args[0], began)


@contextlib.contextmanager
def transaction(url: str) -> Generator[psycopg.Connection, None, None]:
    """Runs a transaction on a connection that this process keeps open."""
    if "connection" not in _current:
        _current["connection"] = psycopg.connect(url)
    with _current["connection"].transaction():
        yield _current["connection"]


def is_declined(payment: int) -> bool:
    """Gives a declined payment another status, as the page advises. Raises for a failing payment."""
    if payment in _FAILING or payment in _DECLINED:
        time.sleep(_SETTINGS["job_seconds"])
    if payment in _FAILING:
        raise RuntimeError("the provider always fails for this payment")
    if payment in _DECLINED:
        with psycopg.connect(os.environ["DATABASE_URL"]) as db:
            db.execute("UPDATE payments SET status = 'declined' WHERE id = %s", (payment,))
    return payment in _DECLINED


def work() -> None:
    """Replaces the provider's delay."""
    time.sleep(_SETTINGS["job_seconds"])
    _die_once("after-charge", _current["payment"])


def report(line: str) -> None:
    """Replaces `print`."""
    if line.startswith("finished"):
        _die_once("after-commit", _current["payment"])
    else:
        _record("ran", _current["payment"], _current["job"])


def _before_send(sender: str, body: Any, **_: object) -> None:
    if sender == _CHARGE and "began" in _current:
        _die_once("before-send", body[0][0])


def _after_send(sender: str, body: Any, headers: dict[str, Any], **_: object) -> None:
    if sender == _CHARGE and "began" in _current:
        _record("queued", body[0][0], headers["id"], _current["began"])
        _die_once("after-send", body[0][0])
    elif sender == _CHARGE:
        _current["outcome"] = "requeued"


def _delivered(task: Any, task_id: str, args: list[int], **_: object) -> None:
    if task.name == _CHARGE:
        _current.update(payment=args[0], job=task_id, outcome="completed")
        _record("delivered", args[0], task_id)


def _ended(task: Any, task_id: str, state: str, **_: object) -> None:
    if task.name == _CHARGE:
        _record("failed" if state == "FAILURE" else _current["outcome"], _current["payment"], task_id)


def _record(step: str, payment: int = 0, *details: object) -> None:
    words = (time.monotonic(), os.getpid(), step, payment, *details)
    os.write(_EVENTS, f"{' '.join(map(str, words))}\n".encode())


def _is_first(name: str) -> bool:
    try:
        Path(name).touch(exist_ok=False)
    except FileExistsError:
        return False
    return True


def _die_once(point: str, payment: int) -> None:
    if _SETTINGS["kills"][point] == payment and _is_first(point):
        _record("killed", payment, point)
        os.kill(os.getpid(), signal.SIGKILL)
