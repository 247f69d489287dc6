"""Runs the projects in examples/charge-once under load, with and without Quorlock.

See "The billing run" in docs/internals/testing.md.
"""

from __future__ import annotations

import argparse
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import TYPE_CHECKING

import oracles
import volume_loads
from databases import running_postgresql
from loads import LOADS, Load, Size
from processes import ROOT
from programs import QUEUES, Packages
from run import Result, Run
from volume_run import Setup

if TYPE_CHECKING:
    from collections.abc import Callable

    from databases import Database

FULL = Size(payments=1000, job_seconds=0.05, concurrency=2)
#: Long jobs need little CPU time. The long TTL lets a job keep its lock on a busy machine.
SHORT = Size(payments=60, job_seconds=0.7, concurrency=2, lock_ttl=4.0, standing_payments=20)
#: The number of concurrent runs in the short form. The four outages are mostly idle.
SHORT_RUNS = 6
PAYMENTS_MIN = 30
COLUMNS = "Queue|Load|Payments|Recipe|Time|Ratio|Deliveries|Most queued|Requeues|Lock server's peak"


def main() -> int:
    """Prints one row for each run, and then the violations. Returns the exit status."""
    arguments = _parse()
    packages = Packages(arguments.python, arguments.node)
    with running_postgresql(ROOT / "target/billing-logs") as postgresql:
        violations = _run_traced_loads(arguments, postgresql, packages)
        for name in (name for name in arguments.load if name in volume_loads.LOADS):
            for queue in arguments.queue:
                setup = Setup(queue, postgresql, packages, arguments.payments, arguments.concurrency)
                violations += [f"{queue}-{name}: {each}" for each in volume_loads.run(name, setup)]
    for violation in violations:
        print(f"VIOLATION {violation}")
    if violations:
        print("target/billing-logs has the programs, events and output of each run")
    return 1 if violations else 0


def _run_traced_loads(
    arguments: argparse.Namespace, postgresql: Database, packages: Packages
) -> list[str]:
    """Runs the loads that record each step of each job. Returns their violations."""
    default = SHORT if arguments.short else FULL
    size = Size(
        arguments.payments or default.payments,
        default.job_seconds if arguments.job_ms is None else arguments.job_ms / 1000,
        arguments.concurrency or default.concurrency,
        arguments.lifetime,
        default.lock_ttl,
        default.standing_payments,
        arguments.unpaged,
    )
    loads = [Load(name, size) for name in arguments.load if name in LOADS]
    cases = [(queue, load) for load in loads for queue in arguments.queue]
    if not cases:
        return []
    violations: list[str] = []

    def finish(run: Run, result: Result, plain: Result | None = None) -> None:
        print(_row(run, result, plain), flush=True)
        violations.extend(f"{run.name}: {violation}" for violation in result.violations)

    def compare(case: tuple[str, Load]) -> None:
        plain = None
        if not arguments.short and not arguments.no_plain:
            control = Run(*case, is_plain=True)
            plain = control.execute(postgresql, packages, drains=False)
            finish(control, plain)
        run = Run(*case, is_plain=False)
        result = run.execute(postgresql, packages, drains=not arguments.no_drain)
        if plain is not None:
            times = (result.seconds, plain.seconds, result.ticket_wait)
            result.violations += oracles.in_time(run.load, *times)
        finish(run, result, plain)

    columns = COLUMNS.split("|")
    print(f"| {' | '.join(columns)} |\n{'|---' * len(columns)}|", flush=True)
    if arguments.short:
        with ThreadPoolExecutor(SHORT_RUNS) as pool:
            list(pool.map(compare, cases))
    else:
        for case in cases:
            compare(case)
    return violations


def _parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="tests/billing", description=__doc__)
    add = parser.add_argument
    add("--short", action="store_true", help="run small loads concurrently, and check only counts")
    add("--queue", type=_some_of(QUEUES), default=QUEUES, help="bullmq,celery")
    loads = f"default: {','.join(LOADS)}; also {','.join(volume_loads.LOADS)}"
    add("--load", type=_some_of([*LOADS, *volume_loads.LOADS]), default=list(LOADS), help=loads)
    add("--payments", type=int, help=f"default: {FULL.payments}, of which some loads use a part")
    add("--unpaged", action="store_true", help="run only the scheduler of 1.2.0")
    add("--job-ms", type=float, help=f"the provider's delay; default: {FULL.job_seconds * 1000:.0f}")
    add("--concurrency", type=int, help=f"jobs in each of two workers; default: {FULL.concurrency}")
    add(
        "--lifetime", type=float, help="the first ticket's TTL in seconds; default: a tenth of the work"
    )
    add("--no-plain", action="store_true", help="do not run the plain recipe")
    add("--no-drain", action="store_true", help="do not deliver the jobs that remain at the end")
    add("--python", type=Path, help="a directory that contains the Python package quorlock")
    add("--node", type=Path, help="the directory of the npm package quorlock")
    arguments = parser.parse_args()
    if arguments.payments is not None and arguments.payments < PAYMENTS_MIN:
        parser.error(f"--payments must be at least {PAYMENTS_MIN}")
    for name in set(arguments.load) & set(volume_loads.LOADS):
        for option in ("short", "unpaged", "job_ms", "lifetime", "no_plain", "no_drain"):
            if getattr(arguments, option):
                parser.error(f"--{option.replace('_', '-')} does not apply to the load {name}")
    # Without these checks, a mistyped path would run the checkout's package, or fail much later.
    if arguments.python and not (arguments.python / "quorlock").is_dir():
        parser.error(f"--python: {arguments.python} does not contain the package quorlock")
    if arguments.node and not (arguments.node / "package.json").is_file():
        parser.error(f"--node: {arguments.node} does not contain package.json")
    return arguments


def _some_of(names: list[str]) -> Callable[[str], list[str]]:
    def parse(value: str) -> list[str]:
        if not set(value.split(",")) <= set(names):
            raise argparse.ArgumentTypeError(f"must be a comma-separated list of {', '.join(names)}")
        return list(dict.fromkeys(value.split(",")))

    return parse


def _row(run: Run, result: Result, plain: Result | None) -> str:
    cells = [
        run.queue,
        run.load.name,
        f"{run.load.payments:,}",
        "plain" if run.is_plain else "Quorlock",
        f"{result.seconds:.1f} s",
        "" if plain is None else f"{result.seconds / plain.seconds:.2f}",
        f"{result.deliveries:,}",
        str(result.most_queued),
        f"{result.requeues:,}",
        "" if result.memory is None else f"{result.memory / 2**20:.1f} MiB",
    ]
    return f"| {' | '.join(cells)} |"


if __name__ == "__main__":
    sys.exit(main())
