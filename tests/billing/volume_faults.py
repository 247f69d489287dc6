"""Runs inside the Celery programs of a volume load. Injects faults, and counts the published jobs."""

from __future__ import annotations

import json
import os
import signal
import sys
from pathlib import Path
from typing import TYPE_CHECKING, Any

from celery import signals

if TYPE_CHECKING:
    from collections.abc import Callable

_SETTINGS = json.loads(Path("settings.json").read_text())
#: Receives one byte for each job that a scheduler has published.
_EVENTS = os.open("events", os.O_WRONLY | os.O_APPEND)


def call_provider(charge: Callable[..., str], due: object, key: str) -> str:
    """Calls the provider, unless it always fails for this payment."""
    payment = int(key.split(":")[1])
    if payment <= _SETTINGS["failing"]:
        raise RuntimeError("the provider always fails for this payment")
    status = charge(due, key)
    kill_at("after-charge", payment)
    return status


def kill_at(point: str, payment: int) -> None:
    """Kills the first process that reaches `point` with that point's payment. Saves its peak memory."""
    if payment == _SETTINGS["kills"].get(point) and not Path(point).exists():
        Path(point).write_text(Path("/proc/self/status").read_text())
        os.kill(os.getpid(), signal.SIGKILL)


def _before_send(body: Any, **_: object) -> None:
    kill_at("before-send", body[0][0])


def _after_send(body: Any, **_: object) -> None:
    os.write(_EVENTS, b".")
    kill_at("after-send", body[0][0])


if sys.argv[0] == "scheduler.py":
    signals.before_task_publish.connect(_before_send)
    signals.after_task_publish.connect(_after_send)
