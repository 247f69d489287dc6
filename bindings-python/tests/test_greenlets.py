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
mutex.acquire(wait=20).release()

# Given up from outside, a call leaves nothing behind.
guard = mutex.acquire()
try:
    with Timeout(0.1):
        mutex.acquire(wait=20)
    raise AssertionError("it waited on")
except Timeout:
    pass
assert guard.release().result == "released"
mutex.acquire(wait=0).release()

# A hanging send of a bulk call does not stop the other rows.
import quorlock._bulk._blocking
quorlock._bulk._blocking._STALL_SECONDS = 0.01
sent = []
send = lambda _, name: until(lambda: sent) if name == "b" else sent.append(name)
results = client.publish_many([(client.mutex(name), name) for name in "bc"], send, threads=2)
assert [result.status for result in results] == ["published"] * 2, results

# A loss is told, and can be waited for.
guard = mutex.acquire(on_lost=lost.append)
spawn(after_some_beats, lambda: client._native.simulate_loss("a"))
assert guard.lost.wait(20)
until(lambda: lost and "lost" in heard)
assert lost == [guard]
print("done")
"""


@pytest.mark.parametrize("library", LIBRARIES)
def test_a_greenlet_that_waits_lets_the_others_run(library: str) -> None:
    code, out, err = run(LIBRARIES[library] + PROGRAM)
    assert (code, out) == (0, "done\n"), err


FORKING_PROGRAM = """
import ctypes, os, signal, threading, time
from quorlock import Client, ForkedProcessError

client, lost, acquired = Client(["memory://"]), threading.Event(), threading.Event()
guard = client.mutex("a").acquire(renew=False, on_lost=lambda _: lost.set())
other = client.mutex("b").acquire()

def wait():
    try:
        client.mutex("b").acquire(wait=60).release()
        acquired.set()
    except ForkedProcessError:
        pass

spawn(wait)
while not client.stats().waiting:
    time.sleep(0.01)
child = os.fork()
if child == 0:
    time.sleep(30)
    os._exit(0)
try:
    # These calls do not yield to other greenlets, so the child is woken before the parent.
    calls = other._native.release(), guard._native.extend(0.2)
    ctypes.CDLL(None).usleep(700_000)
    print(lost.wait(5), acquired.wait(5))
finally:
    os.kill(child, signal.SIGKILL)
"""


@pytest.mark.parametrize("library", LIBRARIES)
@pytest.mark.long("slow variation")
def test_forked_child_does_not_consume_the_wake_ups_of_its_parent(library: str) -> None:
    code, out, err = run(LIBRARIES[library] + FORKING_PROGRAM)
    assert (code, out) == (0, "True True\n"), err
    assert "Traceback" not in err


@pytest.mark.long("slow variation")
def test_inherited_background_greenlets_are_silent_in_a_forked_child() -> None:
    program = """
import gc, os, time, quorlock

quorlock._results._generators.UNREAD_SECONDS = 1
client = quorlock.Client(["memory://"], on_event=lambda _: None)
with client.mutex("a") as guard:
    guard.keep_until(spawn(time.sleep, 0.2))
rows = client.locked("b")(lambda: (row for row in range(2)))()
if os.fork() == 0:
    time.sleep(1.2)
    gc.collect()
else:
    print(list(rows), os.waitpid(-1, 0)[1])
"""
    assert run(LIBRARIES["gevent"] + program) == (0, "[0, 1] 0\n", "")
