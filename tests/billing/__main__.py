"""Runs the projects in examples/charge-once under load and faults, with shortened times.

See "The billing run" in docs/internals/testing.md.
"""

from __future__ import annotations

import argparse
import sys
from concurrent.futures import ThreadPoolExecutor

import builds
from bench_tools import BenchmarkError
from databases import running_postgresql
from loads import LOADS, Load, Size
from options import add_shared_options, positive, some_of
from processes import ROOT
from run import Result, Run

FULL = Size(payments=1000, job_seconds=0.05, concurrency=2)
#: Long jobs need little CPU time. The long TTL lets a job keep its lock on a busy machine.
SHORT = Size(payments=60, job_seconds=0.7, concurrency=2, lock_ttl=4.0, standing_payments=20)
#: The number of concurrent runs in the short form. The four outages are mostly idle.
SHORT_RUNS = 6
PAYMENTS_MIN = 30
COLUMNS = ("Queue", "Load", "Payments", "Deliveries", "Most queued", "Requeues", "Lock server's peak")


def main() -> int:
    """Prints one row for each run, and then the violations. Returns the exit status."""
    arguments = _parse()
    try:
        violations = _run_loads(arguments)
    except BenchmarkError as error:
        print(f"the billing run failed: {error}", file=sys.stderr)
        return 2
    for violation in violations:
        print(f"VIOLATION {violation}")
    if violations:
        print("target/billing-logs has the programs, events and output of each run")
    return 1 if violations else 0


def _run_loads(arguments: argparse.Namespace) -> list[str]:
    """Runs each load on each queue. Returns the violations."""
    default = FULL if arguments.full else SHORT
    size = Size(
        arguments.payments or default.payments,
        default.job_seconds if arguments.job_ms is None else arguments.job_ms / 1000,
        arguments.concurrency or default.concurrency,
        arguments.lifetime,
        default.lock_ttl,
        default.standing_payments,
        arguments.unpaged,
    )
    runs = [Run(queue, Load(name, size)) for name in arguments.load for queue in arguments.queue]

    def execute(run: Run) -> list[str]:
        result = run.execute(postgresql, packages, drains=not arguments.no_drain)
        print(_row(run, result), flush=True)
        return [f"{run.name}: {violation}" for violation in result.violations]

    with (
        builds.installed(arguments.python, arguments.node) as packages,
        running_postgresql(ROOT / "target/billing-logs") as postgresql,
        ThreadPoolExecutor(SHORT_RUNS) as pool,
    ):
        print(f"| {' | '.join(COLUMNS)} |\n{'|---' * len(COLUMNS)}|", flush=True)
        results = map(execute, runs) if arguments.full else pool.map(execute, runs)
        return [violation for violations in results for violation in violations]


def _parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="make test-billing", description=__doc__)
    add_shared_options(parser)
    add = parser.add_argument
    add("--full", action="store_true", help="run larger loads with shorter jobs, one load at a time")
    add("--load", type=some_of(list(LOADS)), default=list(LOADS), help=",".join(LOADS))
    payments = f"default: {SHORT.payments}, or {FULL.payments} with --full; some loads use a part"
    add("--payments", type=int, help=payments)
    add("--unpaged", action="store_true", help="run only the scheduler of 1.2.0")
    delays = f"{SHORT.job_seconds * 1000:.0f}, or {FULL.job_seconds * 1000:.0f} with --full"
    add("--job-ms", type=float, help=f"the provider's delay; default: {delays}")
    add(
        "--concurrency", type=positive, help=f"jobs in each of two workers; default: {FULL.concurrency}"
    )
    add(
        "--lifetime", type=float, help="the first ticket's TTL in seconds; default: a tenth of the work"
    )
    add("--no-drain", action="store_true", help="do not deliver the jobs that remain at the end")
    arguments = parser.parse_args()
    if arguments.payments is not None and arguments.payments < PAYMENTS_MIN:
        parser.error(f"--payments must be at least {PAYMENTS_MIN}")
    return arguments


def _row(run: Run, result: Result) -> str:
    cells = [
        run.queue,
        run.load.name,
        f"{run.load.payments:,}",
        f"{result.deliveries:,}",
        str(result.most_queued),
        f"{result.requeues:,}",
        f"{result.memory / 2**20:.1f} MiB",
    ]
    return f"| {' | '.join(cells)} |"


if __name__ == "__main__":
    sys.exit(main())
