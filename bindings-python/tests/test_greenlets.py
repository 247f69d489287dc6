"""Programs whose threads are greenlets: waiting for a lock lets the others run."""

from __future__ import annotations

import pytest
from scripts import run

LIBRARIES = {
    "gevent": """
from gevent import monkey
monkey.patch_all()
from gevent import Timeout, spawn
""",
    "eventlet": """
import eventlet
eventlet.monkey_patch()
from eventlet import Timeout, spawn
""",
}

PROGRAM = """
import time
from quorlock import Client

beats = []
def beat():
    while True:
        beats.append(1)
        time.sleep(0.01)
spawn(beat)

def until(condition):
    by = time.monotonic() + 20
    while not condition():
        assert time.monotonic() < by
        time.sleep(0.01)

def after_some_beats(work):
    enough = len(beats) + 6
    until(lambda: len(beats) >= enough)
    work()

def events(event):
    heard.append(event.kind)

heard, lost = [], []
client = Client(["memory://"], on_event=events)
mutex = client.mutex("a")

# The holder itself is a greenlet: it can release only if whoever waits lets it run.
spawn(after_some_beats, mutex.acquire().release)
mutex.acquire(timeout=20).release()

# Given up from outside, a call leaves nothing behind.
guard = mutex.acquire()
try:
    with Timeout(0.1):
        mutex.acquire(timeout=20)
    raise AssertionError("it waited on")
except Timeout:
    pass
assert guard.release().result == "released"
mutex.acquire(timeout=0).release()

# A loss is told, and can be waited for.
guard = mutex.acquire(ttl=2, hold_max=2, on_lost=lost.append)
held = []
spawn(after_some_beats, lambda: held.append(guard.is_held))
assert guard.lost.wait(20)
assert held == [True]
until(lambda: lost and "lost" in heard)
assert lost == [guard]
print("done")
"""


@pytest.mark.parametrize("library", LIBRARIES)
def test_a_greenlet_that_waits_lets_the_others_run(library: str) -> None:
    code, out, err = run(LIBRARIES[library] + PROGRAM)
    assert (code, out) == (0, "done\n"), err
