"""Holds locks with an earlier release of the Python package, as `holder.rs` does with this engine.

Arguments: the version's name, the nodes, the TTL in seconds, and the lock names.
PYTHONPATH is the directory that contains the package.
"""

import contextlib
import os
import random
import sys
import time

import quorlock
from holding import STEP, record, run, work

VERSION, NODES, TTL_TEXT, *NAMES = sys.argv[1:]
TTL, LIMIT = float(TTL_TEXT), 2


def acquire(client: quorlock.Client, name: str) -> quorlock.Guard:
    """Acquires the lock in the way that the start of its name selects."""
    # The first release calls this argument `timeout`.
    wait = {"timeout" if quorlock.__version__ == "0.1.0" else "wait": TTL * 2}
    second = f"{name}:second"
    if name.startswith("rwlock"):
        lock = client.rwlock(name)
        return random.choice([lock.read(), lock.upgradeable(), lock.write()]).acquire(**wait)
    if name.startswith("semaphore"):
        return client.semaphore(name, LIMIT).acquire(**wait)
    if name.startswith("multi"):
        return random.choice([client.mutex(second), *[client.multi([name, second])] * 2]).acquire(
            **wait
        )
    return client.mutex(name).acquire(**wait)


def use(guard: quorlock.Guard, stop: float) -> None:
    """Works until `stop`. Half of the holders that lose the lock continue until their deadline."""
    period = work(lambda: guard.remaining, stop, overruns=[0, 1])
    for place in [f"{guard.resource}/{slot}" for slot in guard.slots] or guard.resources:
        record(place, guard.mode or "write", period, VERSION)


def hold(client: quorlock.Client, name: str) -> None:
    """Acquires the lock once, works, and releases it."""
    guard = acquire(client, name)
    is_stuck = random.random() < (0.05 if name.startswith("handover") else 0.8)
    until = time.monotonic() + TTL * 3 * is_stuck
    try:
        while True:
            pause = STEP * random.randint(1, 8)
            changes = name.startswith(("ticket", "rwlock"))
            use(guard, min(until, time.monotonic() + pause) if changes else until)
            if not guard.is_held or time.monotonic() >= until:
                return
            if guard.mode is None:
                ticket = guard.detach()
                time.sleep(pause)
                guard = client.adopt(ticket)
            with contextlib.suppress(quorlock.QuorlockError):
                if guard.mode == "write":
                    guard.downgrade()
                elif guard.mode == "upgradeable":
                    guard.upgrade(STEP)
    finally:
        guard.release()


def main() -> None:
    """Starts one thread for each name."""
    package = f"{os.environ['PYTHONPATH']}/quorlock"
    assert os.path.samefile(quorlock.__path__[0], package), "imported another version"
    client = quorlock.Client(NODES.split(","), ttl=TTL, node_timeout=TTL / 3, owner=VERSION)
    run(lambda name: hold(client, name), NAMES)


main()
