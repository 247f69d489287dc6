"""Pauses or kills a process inside a guide's request handler, while a second process sends a request.

Usage: `guide_faults.py RECIPE DIALECT PORT DATABASE SCENARIO...`, with the lock server's URL in `NODE`.
A scenario is a name such as `pause-commit` or `kill-release-unfenced`. The scenarios run concurrently,
each on a separate account. The program prints each scenario's outcome as JSON.
"""

from __future__ import annotations

import asyncio
import contextlib
import gc
import inspect
import json
import multiprocessing
import os
import signal
import sys
import traceback
from typing import TYPE_CHECKING, Any

import redis
from databases import Database
from guide_apps import APPS
from polling import wait_until
from processes import TIMEOUT
from quorlock import AsyncGuard, Guard, LeaseLostError, NotHeldError

if TYPE_CHECKING:
    from guide_apps import Send

FORK = multiprocessing.get_context("fork")
SHORT_TTL = 0.5


class Injector:
    """Stops or kills the current process at one step. It can also disable `guard.fence()`."""

    def __init__(self) -> None:
        self.fault = self.step = ""
        self.is_fenced = True
        self._guard: Any = None
        self._has_written = False
        #: The number of committed writes of the current request. The parent process can read it.
        self.commits = FORK.RawValue("i", 0)
        self._wrap_fence(Guard)
        self._wrap_fence(AsyncGuard)

    def _wrap_fence(self, kind: Any) -> None:
        real = kind.fence

        def fence(guard: object, *arguments: object, **options: object) -> object:
            self._guard = guard
            if self.is_fenced:
                return real(guard, *arguments, **options)
            return asyncio.sleep(0) if kind is AsyncGuard else None

        kind.fence = fence

    def arm(self, fault: str, step: str, *, is_fenced: bool) -> None:
        """Selects the fault for the next request."""
        self.fault, self.step, self.is_fenced, self._guard = fault, step, is_fenced, None
        self._has_written, self.commits = False, FORK.RawValue("i", 0)

    def on_step(self, step: str) -> None:
        """Injects the fault if the handler has reached the selected step."""
        self._has_written |= step == "write"
        if step == "release" and self._has_written:
            self.commits.value += 1
        if step != self.step or self._guard is None:
            return
        self.step = ""
        # The TTL is long until now, so that a busy machine cannot lose the lock at an earlier step.
        with contextlib.suppress(LeaseLostError, NotHeldError):
            extended = self._guard.extend(SHORT_TTL)
            if inspect.isawaitable(extended):
                from sqlalchemy.util import await_only

                await_only(extended)
        os.kill(os.getpid(), signal.SIGSTOP if self.fault == "pause" else signal.SIGKILL)


class Request:
    """A request that runs in a forked process."""

    def __init__(self, send: Send, *arguments: Any) -> None:
        self.arguments = arguments
        self._status = FORK.RawValue("i", 0)
        self._process = FORK.Process(target=self._run, args=[send])
        self._process.start()
        self.pid = int(self._process.pid or 0)

    def _run(self, send: Send) -> None:
        try:
            self._status.value = send(*self.arguments)
        except Exception:
            traceback.print_exc()
            self._status.value = 500

    def has_exited(self) -> bool:
        """Returns whether the process has exited."""
        return not self._process.is_alive()

    def wait_for_fault(self) -> None:
        """Waits until the process is stopped or killed."""
        # Starting another process reaps this process if it has already exited.
        with contextlib.suppress(ChildProcessError):
            os.waitid(os.P_PID, self.pid, os.WSTOPPED | os.WEXITED | os.WNOWAIT)
        assert self._process.exitcode in (None, -signal.SIGKILL), (
            f"{self.arguments} returned {self._status.value} before its step"
        )

    def status(self) -> int:
        """Waits for the HTTP status. It is 0 if the process was killed."""
        self._process.join(TIMEOUT)
        assert self.has_exited(), f"{self.arguments} hangs"
        return int(self._status.value)


def wait_until_finished_or_blocked(database: Database, requests: list[Request]) -> None:
    """Waits until each request has finished, or is waiting for a row lock."""

    def settled() -> bool:
        blocked = str(database.blocked_statements())
        return all(each.has_exited() or f"process {each.pid} " in blocked for each in requests)

    wait_until("each request is finished or blocked", settled, TIMEOUT)


def main(recipe: str, dialect: str, port: str, name: str, *names: str) -> None:
    """Runs the scenarios. The first process debits 10, and the second process debits 1."""
    database, injector = Database(dialect, int(port), name=name), Injector()
    send = APPS[recipe.split("-")[0]](recipe, database, injector.on_step)
    scenarios = dict(enumerate(names, start=1))
    is_webhook = "webhook" in recipe
    rows = ", ".join(f"({account}, 0)" for account in [999, *scenarios])
    database.query(f"INSERT INTO accounts VALUES {rows}")
    # The first request completes all lazy imports, so that the forked processes start quickly.
    assert send(999, 1, "warm-up") == 200
    gc.freeze()
    debits: dict[int, list[tuple[int, Any]]] = {account: [] for account in scenarios}

    def start(account: int, amount: int, key: str, *, faulty: bool = False) -> Request:
        fault, step, *unfenced = scenarios[account].split("-")
        injector.arm(fault, step if faulty else "", is_fenced=not unfenced)
        debits[account].append((amount, injector.commits))
        return Request(send, account, amount, key)

    first = [start(account, 10, f"a{account}", faulty=True) for account in scenarios]
    for request in first:
        request.wait_for_fault()
    locks = [f"event:a{account}" if is_webhook else f"account:{account}" for account in scenarios]
    with redis.Redis.from_url(os.environ["NODE"]) as node:
        wait_until("the lock keys are gone", lambda: not node.exists(*locks), TIMEOUT)

    # A webhook's second request is a duplicate delivery of the same event.
    second = [start(n, 10, f"a{n}") if is_webhook else start(n, 1, f"b{n}") for n in scenarios]
    wait_until_finished_or_blocked(database, second)
    for request in first:
        if not request.has_exited():
            os.kill(request.pid, signal.SIGCONT)

    # Like a real caller, resend each request that failed.
    for request in [each for each in first + second if each.status() != 200]:
        assert start(*request.arguments).status() == 200, f"the retry of {request.arguments} failed"

    totals = "SELECT account_id, sum(amount) FROM payments GROUP BY account_id"
    amounts = dict(database.query(totals if is_webhook else "SELECT id, -balance FROM accounts"))
    outcomes = {
        scenario: {
            "committed": sum(amount * commits.value for amount, commits in debits[account]),
            "stored": int(amounts.get(account, 0)),
            "status": request.status(),
        }
        for (account, scenario), request in zip(scenarios.items(), first, strict=True)
    }
    print(json.dumps(outcomes))


if __name__ == "__main__":
    try:
        main(*sys.argv[1:])
    finally:
        # After a failure, Python's exit would wait forever for the stopped processes.
        for child in multiprocessing.active_children():
            child.kill()
