"""Holds locks with an earlier release of the Python package, as `holder.rs` does with this engine.

Arguments: the directory that contains the package, the version's name, the nodes, the TTL in seconds,
and the lock names. Prints one line for each period in which it held a lock. Exits when its standard
input closes.
"""

import contextlib
import logging
import os
import random
import sys
import threading
import time

PACKAGE, VERSION, NODES, TTL_TEXT, *NAMES = sys.argv[1:]
sys.path.insert(0, PACKAGE)

import quorlock  # noqa: E402

TTL, STEP, LIMIT = float(TTL_TEXT), 0.04, 2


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


def work(guard: quorlock.Guard, stop: float) -> None:
    """Works until `stop`, or until the lock is lost. Half of the losers work until their deadline."""
    start = deadline = time.monotonic()
    while True:
        checked, remaining = time.monotonic(), guard.remaining
        if remaining <= 0:
            time.sleep(max(0, deadline - checked) * random.randrange(2))
            break
        deadline = checked + remaining
        time.sleep(min(max(stop - checked, STEP / 20), STEP))
        if time.monotonic() >= stop:
            break
    period = f"{guard.mode or 'write'} {start * 1e9:.0f} {min(deadline, time.monotonic()) * 1e9:.0f}"
    for place in [f"{guard.resource}/{slot}" for slot in guard.slots] or guard.resources:
        os.write(1, f"held {place} {period} {VERSION}\n".encode())


def hold(client: quorlock.Client, name: str) -> None:
    """Acquires the lock once, works, and releases it."""
    guard = acquire(client, name)
    is_stuck = random.random() < (0.05 if name.startswith("handover") else 0.8)
    until = time.monotonic() + TTL * 3 * is_stuck
    try:
        while True:
            pause = STEP * random.randint(1, 8)
            changes = name.startswith(("ticket", "rwlock"))
            work(guard, min(until, time.monotonic() + pause) if changes else until)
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


def repeat(client: quorlock.Client, name: str) -> None:
    """Holds the lock repeatedly. Faults make many calls fail, and any other error ends the process."""
    while True:
        try:
            hold(client, name)
        except (quorlock.InvalidArgumentError, quorlock.ConfigError):
            raise
        except quorlock.QuorlockError:
            time.sleep(STEP)


def fail(arguments: threading.ExceptHookArgs) -> None:
    """Ends the process after an exception in a thread."""
    threading.__excepthook__(arguments)
    os._exit(1)


def main() -> None:
    """Starts one thread for each name."""
    assert os.path.samefile(quorlock.__path__[0], f"{PACKAGE}/quorlock"), "imported another version"
    logging.disable()
    threading.excepthook = fail
    client = quorlock.Client(NODES.split(","), ttl=TTL, node_timeout=TTL / 3, owner=VERSION)
    for name in NAMES:
        threading.Thread(target=repeat, args=(client, name), daemon=True).start()
    sys.stdin.read()
    os._exit(0)


main()
