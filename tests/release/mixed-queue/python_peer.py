"""A publisher and worker of one release: python_peer.py PACKAGE_DIRECTORY BROKER NODE...

Each input line is `[queue, action, worker options]` in JSON, and each output line is its outcome.
"""

from __future__ import annotations

import contextlib
import json
import sys
from pathlib import Path
from typing import Any, cast

import quorlock
from queue_drivers import DRIVERS, Declined, Driver, crash_worker


def act(driver: Driver, action: str) -> bool | str:
    """Publishes with a `mutex` or `once` lock, or delivers a job: `succeed`, `fail` or `redeliver`.

    `expiring` publishes a run-once job whose ticket lasts for one second. `postpone` delivers a job
    that sends its own message again. `crash` runs the job in a process that dies.
    """
    if action == "crash":
        return bool(crash_worker(driver.nodes))
    if action == "expiring":
        return driver.publish("once", ticket_ttl=1)
    if action in ("mutex", "once"):
        return driver.publish(action, attempts=2, ticket_ttl=600)
    is_adopted = False

    async def work(guard: Any) -> None:
        nonlocal is_adopted
        if action == "fail":
            raise Declined
        if action == "postpone":
            cast("Any", driver).send_own_message(60)
        is_adopted = guard.is_adopted

    outcome = driver.deliver(work, again=action == "redeliver")
    return f"{outcome} after adopting" if is_adopted else outcome


def main() -> None:
    """Runs actions until the input ends."""
    package, broker, *nodes = sys.argv[1:]
    assert Path(quorlock.__file__).is_relative_to(package), quorlock.__file__
    for line in sys.stdin:
        queue, action, options = json.loads(line)
        driver = DRIVERS[queue](broker, nodes, options)
        with contextlib.closing(driver), contextlib.redirect_stdout(sys.stderr):
            outcome = act(driver, action)
        print(json.dumps(outcome), flush=True)


if __name__ == "__main__":
    main()
