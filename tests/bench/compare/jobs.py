"""Measures publishing and running jobs with run-once locks, and reports which targets are met.

A missed target is only reported. Exits with status 2 if a count is wrong or the benchmark cannot run.
"""

# Each contender is a process that reads these commands, and replies with milliseconds and three counts:
#
# * `bulk ROWS QUEUED_PERCENT` publishes rows in bulk. That share of the rows is the same in every call,
#   and the other rows are new. The counts are the jobs that the queue gained, and the rows that were
#   reported as published and as held.
# * `bulk-threads ROWS THREADS` publishes new rows in bulk, with Python's `threads` option.
# * `publish ROWS 0` publishes new rows one after another. The counts are the same.
# * `run ROWS WORK_MS` publishes new rows, and then times a worker. The counts are the jobs that the
#   queue completed, the calls of the job's function, and the jobs that remain in the queue.

from __future__ import annotations

import argparse
import subprocess
import sys
from contextlib import ExitStack, closing
from dataclasses import replace
from pathlib import Path
from statistics import median
from typing import Any

sys.path.append(str(Path(__file__).resolve().parents[3] / "tests/support/python"))

from idle import BusyMachineError, check_results_can_be_stored, wait_for_idle_cores
from job_rows import PUBLISHED, JobRow, Side, job_rows
from main import select_rows
from network import Network
from packages import ROOT, install
from processes import BenchmarkError, Process, Program
from storage import command_of, describe_machine, store_row

WORKERS = {
    "node": ("node", str(ROOT / "tests/bench/node/jobs-worker.mjs")),
    "python": (sys.executable, str(ROOT / "tests/bench/python/jobs_worker.py")),
}


def parse_arguments() -> argparse.Namespace:
    """Parses the command line."""
    parser = argparse.ArgumentParser(description=__doc__)
    add = parser.add_argument
    add("--python", type=Path, help="directory that contains the Python package quorlock, or its wheel")
    add("--node", type=Path, help="directory of the npm package quorlock, or of its archives")
    add(
        "--row",
        action="append",
        help="only rows with all these comma-separated parts, as in 'pass, 3 servers' (repeatable). "
        "The loads are 'first pass', pass, 'large pass', celery, 'celery with threads=8', publish "
        "and run.",
    )
    add("--rounds", type=int, help="number of measured rounds (default: 5 to 25, depending on the row)")
    add("--server", help="path or name of the server binary (default: the pinned Valkey)")
    add("--published", action="store_true", help="only the published rows")
    output = parser.add_mutually_exclusive_group().add_argument
    output("--short", action="store_true", help="check only the counts, in one round with tiny sizes")
    output(
        "--json", type=Path, help="result file for tests/bench/tables.py. Other rows in it are kept."
    )
    options = parser.parse_args()
    if options.rounds is not None and options.rounds < 1:
        parser.error("--rounds must be at least 1")
    return options


def sample(worker: Process, row: JobRow, side: Side, queued_percent: int) -> float:
    """Runs one round of a contender, verifies its counts, and returns its time in milliseconds."""
    worker.send(f"{row.command} {side.jobs} {row.argument}")
    ms, *counts = worker.receive()
    held = side.jobs * queued_percent // 100
    expected = [side.jobs - held, side.jobs - held, held]
    if counts != expected:
        names = "completed, run, remaining" if row.command == "run" else "added, published, held"
        raise BenchmarkError(
            f"{row.title}: {side.library} counted {[int(count) for count in counts]} jobs "
            f"({names}) instead of {expected}"
        )
    return ms


def measure(row: JobRow, package: Path, server: str | None) -> tuple[dict[Side, list[float]], str]:
    """Returns each contender's times by round, and the version of the row's new servers."""
    with ExitStack() as stack:
        network = Network(stack, server)
        # The first server is the broker.
        urls, ping_ms = network.prepare(row.servers + 1, row.delay_ms, calibrates=False)
        print(f"{row.title} ({network.server_version}, PING takes {ping_ms:.2f} ms)", flush=True)
        workers = {}
        for side in (row.own, *(comparison.other for comparison in row.comparisons)):
            command = (*WORKERS[row.language], side.library, str(package), *urls)
            # Without the variable, a package whose addon fails to load would fall back to WebAssembly.
            program = Program(command, {"QUORLOCK_ENGINE": "native"})
            workers[side] = stack.enter_context(closing(Process(side.library, program)))
        if row.queued_percent:
            # The first call fills the queue, so none of its rows is held yet.
            for side, worker in workers.items():
                sample(worker, row, side, 0)
        times: dict[Side, list[float]] = {side: [] for side in workers}
        for number in range(row.warm_up_rounds + row.rounds):
            for side in reversed(workers) if number % 2 else workers:
                times[side].append(sample(workers[side], row, side, row.queued_percent))
    return {
        side: samples[row.warm_up_rounds :] for side, samples in times.items()
    }, network.server_version


def report(row: JobRow, times: dict[Side, list[float]]) -> dict[str, Any]:
    """Prints each ratio with its confidence interval, and returns the row for the result file."""
    own, others = times[row.own], {}
    for comparison in row.comparisons:
        other = times[comparison.other]
        ratio = comparison.ratio(own, other)
        name, (target, result) = comparison.other.name, comparison.verdict(ratio.median)
        interval = f"{ratio.low:.2f} to {ratio.high:.2f}, {ratio.rounds} rounds"
        verdict = f"  target of {target} {result}" if target else ""
        medians = f"{median(own):,.0f} ms against {median(other):,.0f} ms"
        print(f"  {ratio.median:.3f} x {name} ({interval}), {medians}{verdict}", flush=True)
        rounded = {key: round(number, 3) for key, number in ratio._asdict().items()}
        others[name] = {"ms": round(median(other), 1), "ratio": rounded}
    return {
        "title": row.title,
        "load": row.load,
        "servers": row.servers,
        "delay_ms": row.delay_ms,
        "jobs": row.jobs,
        "ms": round(median(own), 1),
        "others": others,
    }


def main() -> None:
    """Measures the selected rows, and stores them if `--json` is given."""
    options = parse_arguments()
    if options.json:
        check_results_can_be_stored()
    all_rows = select_rows(list(job_rows(options.short)), PUBLISHED if options.published else None)
    rows = select_rows(all_rows, options.row)
    packages = {}
    for language in {row.language for row in rows}:
        if getattr(options, language) is None:
            raise BenchmarkError(f"the selected rows need a package. Pass --{language} DIRECTORY.")
        packages[language] = install(language, getattr(options, language))
    for row in rows:
        package = packages[row.language]
        if options.short:
            measure(replace(row, warm_up_rounds=0, rounds=1), package, options.server)
            continue
        wait_for_idle_cores()
        sized = replace(row, rounds=options.rounds or row.rounds)
        times, server = measure(sized, package, options.server)
        stored = report(row, times)
        if options.json:
            stored["command"] = command_of("jobs", row.title, options.published)
            stored["machine"] = describe_machine(row.language, server)
            store_row(options.json, [one.title for one in all_rows], stored)
    print("\nAll counts are correct.")


if __name__ == "__main__":
    try:
        main()
    except (BenchmarkError, BusyMachineError, subprocess.CalledProcessError, BrokenPipeError) as error:
        print(f"benchmark failed: {error}", file=sys.stderr)
        sys.exit(2)
