"""Runs the code of docs/tasks/charge-once.md under load, with and without Quorlock.

See "The billing run" in docs/internals/testing.md.
"""

from __future__ import annotations

import argparse
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import TYPE_CHECKING

import oracles
from databases import running_postgresql
from loads import LOADS, Load, Size
from processes import ROOT
from programs import LANGUAGES, Packages
from run import Result, Run

if TYPE_CHECKING:
    from collections.abc import Callable

FULL = Size(payments=1000, job_seconds=0.05, concurrency=2)
#: Long jobs need little CPU time. The long TTL lets a job keep its lock on a busy machine.
SHORT = Size(payments=60, job_seconds=0.7, concurrency=2, lock_ttl=4.0, standing_payments=20)
#: The number of concurrent runs in the short form. The two outages are idle for most of their time.
SHORT_RUNS = 5
PAYMENTS_MIN = 30
COLUMNS = "Queue|Load|Payments|Recipe|Time|Ratio|Deliveries|Most queued|Requeues|Lock server's peak"


def main() -> int:
    """Prints one row for each run, and then the violations. Returns the exit status."""
    arguments = _parse()
    default = SHORT if arguments.short else FULL
    size = Size(
        arguments.payments or default.payments,
        default.job_seconds if arguments.job_ms is None else arguments.job_ms / 1000,
        arguments.concurrency or default.concurrency,
        arguments.lifetime,
        default.lock_ttl,
        arguments.keep_connections,
        default.standing_payments,
    )
    packages = Packages(arguments.python, arguments.node)
    cases = [(queue, Load(name, size)) for name in arguments.load for queue in arguments.queue]
    violations: list[str] = []

    def finish(run: Run, result: Result, plain: Result | None = None) -> None:
        print(_row(run, result, plain), flush=True)
        violations.extend(f"{run.name}: {violation}" for violation in result.violations)

    with running_postgresql(ROOT / "target/billing-logs") as postgresql:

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
    for violation in violations:
        print(f"VIOLATION {violation}")
    if violations:
        print("target/billing-logs has the programs, events and output of each run")
    return 1 if violations else 0


def _parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="tests/billing", description=__doc__)
    add = parser.add_argument
    add("--short", action="store_true", help="run small loads concurrently, and check only counts")
    for flag, names in (("--queue", list(LANGUAGES)), ("--load", list(LOADS))):
        add(flag, type=_some_of(names), default=names, help=f"default: {','.join(names)}")
    add("--payments", type=int, help=f"default: {FULL.payments}; outage uses a third")
    add("--job-ms", type=float, help=f"the provider's delay; default: {FULL.job_seconds * 1000:.0f}")
    add("--concurrency", type=int, help=f"jobs in each of two workers; default: {FULL.concurrency}")
    add(
        "--lifetime", type=float, help="the first ticket's TTL in seconds; default: a tenth of the work"
    )
    add("--keep-connections", action="store_true", help="reuse database connections in Celery")
    add("--no-plain", action="store_true", help="do not run the plain recipe")
    add("--no-drain", action="store_true", help="do not deliver the jobs that remain at the end")
    add("--python", type=Path, help="a directory that contains the Python package quorlock")
    add("--node", type=Path, help="the directory of the npm package quorlock")
    arguments = parser.parse_args()
    if arguments.payments is not None and arguments.payments < PAYMENTS_MIN:
        parser.error(f"--payments must be at least {PAYMENTS_MIN}")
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
