"""Runs inside the Celery programs. Records their steps, injects faults, and runs the other jobs.

`history.py` describes the events. `billing_faults.mjs` does the same for BullMQ.
"""

from __future__ import annotations

import functools
import json
import math
import os
import signal
import sys
import time
from pathlib import Path
from typing import TYPE_CHECKING, Any

from celery import current_app, signals

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from celery import Celery
    from quorlock import PublishResult

IS_SCHEDULER = sys.argv[0].endswith("scheduler.py")
_SETTINGS = json.loads(Path("settings.json").read_text())
_EVENTS = os.open("events", os.O_WRONLY | os.O_APPEND)
_FAILING = set(_SETTINGS["failing"])
_CHARGE = "tasks.charge"
#: The state of this process: its job or its batch.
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

    def on_init(**_: object) -> None:
        task_class = type(app.tasks[_CHARGE])
        if Path("early").exists():
            task_class.before_start = _fail_early
        if Path("deployment").exists():
            # The previous version of the application has another task with the same base class.
            app.task(name="previous", base=task_class.__base__)(run_nothing)
            app.tasks.unregister(_CHARGE)

    app.task(name="nothing")(run_nothing)
    other = app.task(name="other")(run_other)
    signals.worker_init.connect(on_init, weak=False)
    signals.worker_ready.connect(on_ready, weak=False)
    signals.before_task_publish.connect(_before_send)
    signals.after_task_publish.connect(_after_send)
    signals.task_prerun.connect(_delivered)
    signals.task_postrun.connect(_ended)


def _start_batch(jobs: Iterable[object]) -> Iterable[object]:
    """Marks the start of a scheduler's batch, and returns `jobs`."""
    if "began" not in _current:
        # Celery imports its transport during the first send, which can outlast the shortened TTL.
        current_app.send_task("nothing")
    _current.update(began=time.monotonic(), sent=0)
    return jobs


def publish(
    call: Callable[..., list[PublishResult[Any]]], jobs: Iterable[object], **options: object
) -> object:
    """Makes the scheduler's bulk call."""
    results: list[PublishResult[Any]] = []
    try:
        results = call(_start_batch(jobs), ticket_ttl=_SETTINGS["ticket_ttl"], **options)
    except Exception as error:
        results = getattr(error, "results", [])
        raise
    finally:
        for result in results:
            if result.status in ("published", "failed"):
                _record("returned", int(str(result.name).split(":")[1]), _current["began"])
    return results


def end_pass() -> float:
    """Records a pass, and waits while the run holds the scheduler. Returns the seconds to sleep."""
    _record("passed")
    while Path("hold").exists():
        Path("held").touch()
        time.sleep(0.05)
    return float(_SETTINGS["poll_seconds"])


def observed(charge: Callable[[int, int], None]) -> Callable[[int, int], None]:
    """Wraps the worker's function."""

    @functools.wraps(charge)
    def run(payment: int, attempt: int) -> None:
        _record("ran", payment, _current["job"])
        charge(payment, attempt)
        _kill_worker("after-commit")

    return run


def call_provider(charge: Callable[..., str], due: object, key: str) -> str:
    """Calls the provider, unless it is down, or the current payment always fails or crashes."""
    if _current["payment"] == _SETTINGS["crashing"]:
        time.sleep(_SETTINGS["job_seconds"] / 3)
        _record("killed", _current["payment"])
        # A container's memory limit kills the whole worker, which leads its process group.
        os.killpg(os.getppid(), signal.SIGKILL)
    if Path("provider-down").exists():
        raise ConnectionError("the provider is down")
    if _current["payment"] in _FAILING:
        time.sleep(_SETTINGS["job_seconds"])
        raise RuntimeError("the provider always fails for this payment")
    time.sleep(_SETTINGS["work_seconds"])
    status = charge(due, key)
    _kill_worker("after-charge")
    return status


def _fail_early(*_: object) -> None:
    if Path("early").exists():
        raise RuntimeError("the job failed before its task started")


def _before_send(sender: str, body: Any, **_: object) -> None:
    if sender == _CHARGE and "began" in _current:
        _kill_scheduler("before-send", body[0][0])


def _after_send(sender: str, body: Any, headers: dict[str, Any], **_: object) -> None:
    if sender == _CHARGE and "began" in _current:
        _record("queued", body[0][0], headers["id"], _current["began"])
        _kill_scheduler("after-send", body[0][0])
        _current["sent"] += 1
    elif sender == _CHARGE:
        _current["outcome"] = "requeued"


def _delivered(task: Any, task_id: str, args: list[int], **_: object) -> None:
    if task.name == _CHARGE:
        _current.update(payment=args[0], job=task_id, outcome="completed")
        _record("delivered", args[0], task_id)


def _ended(task: Any, task_id: str, state: str, **_: object) -> None:
    if task.name == _CHARGE:
        outcome = {"FAILURE": "failed", "RETRY": "retried"}.get(state, _current["outcome"])
        _record(outcome, _current["payment"], task_id)


def _record(step: str, payment: int = 0, *details: object) -> None:
    words = (time.monotonic(), os.getpid(), step, payment, *details)
    os.write(_EVENTS, f"{' '.join(map(str, words))}\n".encode())


def _is_first(name: str) -> bool:
    try:
        Path(name).touch(exist_ok=False)
    except FileExistsError:
        return False
    return True


def _kill_scheduler(point: str, payment: int) -> None:
    """Kills a scheduler only in the middle of a batch, which has already sent another job."""
    if _current["sent"] and payment >= _SETTINGS["kills"].get(point, math.inf) and _is_first(point):
        _die(payment, _current["began"])


def _kill_worker(point: str) -> None:
    if _current["payment"] == _SETTINGS["kills"].get(point) and _is_first(point):
        _die(_current["payment"])


def _die(payment: int, *began: float) -> None:
    _record("killed", payment, *began)
    os.kill(os.getpid(), signal.SIGKILL)
