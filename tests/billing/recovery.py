"""Measures the time from a worker's death until its payment is recorded, with default settings."""

from __future__ import annotations

import contextlib
import math
import statistics
import threading
import time
from concurrent import futures
from typing import TYPE_CHECKING

from bench_tools import BenchmarkError
from contender import LOGS, PEERS, PLAIN, QUORLOCK, Contender
from databases import running_postgresql
from payment_projects import add_payments
from payment_shop import Provider
from process_groups import kill_group
from processes import TIMEOUT
from report import Report, print_table
from servers import Servers

if TYPE_CHECKING:
    from programs import Packages

SECONDS_MAX = 20 * 60
SAMPLES = 3
#: The database records the time, so this interval does not affect the result.
POLL_SECONDS = 1
#: The next sample starts after this many seconds, so that it does not slow a restarting worker.
STAGGER_SECONDS = 15
#: These contenders wait for many minutes, so their samples start first.
SLOWEST = [("bullmq", "pg-boss"), ("celery", PLAIN)]


def measure(queues: list[str], packages: Packages) -> Report:
    """Kills workers of each contender, and then waits for all of their payments concurrently."""
    cases = [(queue, name) for queue in queues for name in (PLAIN, QUORLOCK, *PEERS[queue])]
    runs = [case for case in sorted(cases, key=lambda one: one not in SLOWEST) for _ in range(SAMPLES)]
    waits: dict[tuple[str, str], list[futures.Future[float | None]]] = {case: [] for case in cases}
    is_stopping = threading.Event()
    with contextlib.ExitStack() as stack:
        postgresql = stack.enter_context(running_postgresql(LOGS / "recovery"))
        servers = stack.enter_context(Servers(len(runs))).servers
        pool = stack.enter_context(futures.ThreadPoolExecutor(len(runs)))
        stack.callback(is_stopping.set)
        for (queue, name), server in zip(runs, servers, strict=True):
            started = waits[queue, name]
            app = Contender(name, queue, f"recovery-{len(started)}", postgresql, server)
            started.append(pool.submit(_recover, app, packages, is_stopping))
            with contextlib.suppress(futures.TimeoutError):
                started[-1].result(STAGGER_SECONDS)
        results = [(*case, [wait.result() for wait in waits[case]]) for case in cases]
    print_table(
        [
            {"Queue": queue, "Contender": name, "Recorded after": ", ".join(map(_format, samples))}
            for queue, name, samples in results
        ]
    )
    return Report(
        [
            {"queue": queue, "contender": name, "seconds": _median(samples), "samples": samples}
            for queue, name, samples in results
        ],
        [
            f"{queue}-recovery: {name} did not record the payment within {SECONDS_MAX} s"
            for queue, name, samples in results
            if name == QUORLOCK and None in samples
        ],
    )


def _median(samples: list[float | None]) -> float | None:
    seconds = statistics.median(math.inf if each is None else each for each in samples)
    return None if seconds == math.inf else seconds


def _recover(app: Contender, packages: Packages, is_stopping: threading.Event) -> float | None:
    """Returns the seconds until the payment is recorded, or `None` after `SECONDS_MAX`."""
    provider, is_killed, killed_at = Provider(), threading.Event(), 0.0

    def kill_before_reply(_key: str) -> None:
        nonlocal killed_at
        if not killed_at:
            killed_at = time.time()
            kill_group(worker)
            is_killed.set()

    provider.after_call = kill_before_reply
    with provider.serving(), contextlib.closing(app):
        app.environment["STRIPE_API_URL"] = provider.url
        app.write_programs(packages, {})
        worker = app.start_worker()
        add_payments(app.database, 1, 1)
        app.start_scheduler()
        if not is_killed.wait(2 * TIMEOUT):
            raise BenchmarkError(f"the provider received no request. See {app.directory / 'output'}.")
        app.restart_killed()
        while not app.recorded_at():
            app.check_running()
            if is_stopping.wait(POLL_SECONDS) or time.time() - killed_at > SECONDS_MAX:
                return None
        app.verify(provider.charges(), 1)
        seconds = round(app.recorded_at() - killed_at, 1)
    print(f"{app.name}: {app.label} recorded the payment after {_format(seconds)}", flush=True)
    return seconds


def _format(seconds: float | None) -> str:
    return f"more than {SECONDS_MAX:,} s" if seconds is None else f"{seconds:,.1f} s"
