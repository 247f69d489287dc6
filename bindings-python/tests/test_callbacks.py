"""The callback thread: there is one, whatever starts it, and it keeps nobody from running."""

from __future__ import annotations

import threading
import time
from concurrent.futures import ThreadPoolExecutor
from typing import TYPE_CHECKING

from quorlock._runtime import _process
from quorlock._runtime._process import Inbox
from scripts import run

if TYPE_CHECKING:
    import pytest

# What a signal does while the callback thread is being started, which its handler needs as well.
INTERRUPTED = """
import os, signal, threading, time
from quorlock import Client
events = []
client = Client(["memory://"], on_event=events.append)
start = threading.Thread.start
def interrupted(thread):
    threading.Thread.start = start
    BODY
threading.Thread.start = interrupted
"""


def test_a_signal_handler_may_use_a_client_at_any_time() -> None:
    script = """
def handler(*_):
    client.mutex("b").acquire().release()
signal.signal(signal.SIGTERM, handler)
client.mutex("a").acquire().release()
while len(events) < 4:
    time.sleep(0.01)
assert [event.resource for event in events] == ["b", "b", "a", "a"]
"""
    body = "os.kill(os.getpid(), signal.SIGTERM); start(thread)"
    code, _, err = run(INTERRUPTED.replace("BODY", body) + script)
    assert code == 0, err


def test_a_start_that_ends_by_an_exception_is_made_again() -> None:
    script = """
def turn():
    client.mutex("a").acquire().release()
try:
    turn()
except KeyboardInterrupt:
    turn()
while len(events) < 2:
    time.sleep(0.01)
assert [event.kind for event in events] == ["acquired", "released"]
assert [thread.name for thread in threading.enumerate()] == ["MainThread", "quorlock-callbacks"]
"""
    for body in ("raise KeyboardInterrupt", "start(thread); raise KeyboardInterrupt"):
        code, _, err = run(INTERRUPTED.replace("BODY", body) + script)
        assert code == 0, err


def test_the_end_may_come_while_it_is_being_started(monkeypatch: pytest.MonkeyPatch) -> None:
    inbox = Inbox()
    monkeypatch.setattr(threading.Thread, "start", lambda _: inbox.stop())
    inbox.start()


def test_threads_that_begin_at_once_share_one(monkeypatch: pytest.MonkeyPatch) -> None:
    class Slow(Inbox):
        def __init__(self) -> None:
            time.sleep(0.2)
            super().__init__()

    monkeypatch.setattr(_process, "_inboxes", {})
    monkeypatch.setattr(_process, "Inbox", Slow)
    with ThreadPoolExecutor(4) as pool:
        assert len(set(pool.map(lambda _: _process.inbox(), range(4)))) == 1
