"""Runs the test suites for `make test` and `make test-long`, and prints a table of the results."""

from __future__ import annotations

import argparse
import os
import shlex
import shutil
import signal
import sys
import time

import pool
from results import Counts
from suites import LONG, ROOT, SLOTS, SLOW, SUITES

LOGS = ROOT / "target/test-logs" / ("long" if LONG else "short")
COLUMNS = ("passed", "failed", "skipped", "long")


def print_row(name: str, outcomes: list[pool.Outcome]) -> Counts:
    """Prints and returns the counts of `outcomes`."""
    counts = sum((outcome.counts for outcome in outcomes), Counts())
    print(f"{name:12}", *(f"{counts[column]:7}" for column in COLUMNS))
    return counts


def report(outcomes: list[pool.Outcome], seconds: float) -> bool:
    """Prints the final table. Returns whether tests ran and none failed."""
    print(f"\n{'Suite':12}", *(f"{column.title():>7}" for column in COLUMNS))
    for suite in SUITES:
        if of_suite := [outcome for outcome in outcomes if outcome.job.suite == suite]:
            print_row(suite, of_suite)
    total = print_row("total", outcomes)
    # The suites run concurrently, so only the total time is meaningful.
    print(f"\nFinished in {seconds // 60:.0f} min {int(seconds % 60)} s.")
    if total["long"]:
        print("`make test-long` also runs the long tests.")
    for outcome in outcomes:
        if outcome.counts["failed"]:
            print(f"FAILED {outcome.job.name}: see {outcome.log.relative_to(ROOT)}")
    print(f"{total['passed']} passed, {total['failed']} failed")
    return total["passed"] > 0 and total["failed"] == 0


def main() -> int:
    """Builds, runs the selected jobs and returns the exit status."""
    parser = argparse.ArgumentParser(prog="tests/runner", description=__doc__)
    parser.add_argument(
        "names", nargs="*", help="run only files whose SUITE/NAME contains one of these"
    )
    parser.add_argument("--suite", choices=SUITES, help="run only this suite")
    parser.add_argument("--build", help="a command to run first")
    parser.add_argument(
        "--after-short", action="store_true", help="omit the tests that the last `make test` has passed"
    )
    options = parser.parse_args()
    if options.after_short and not LONG:
        parser.error("--after-short is an option of `make test-long`")

    started = time.monotonic()
    for name in ("MAKEFLAGS", "MAKELEVEL", "FORCE_COLOR"):
        os.environ.pop(name, None)
    if not options.suite and not options.names:
        shutil.rmtree(LOGS, ignore_errors=True)
    print(f"Logs are in {LOGS.relative_to(ROOT)}.")
    if options.build:
        print("Building. The first build takes about 7 minutes on two cores.")
        job = pool.Job("build", "build", shlex.split(options.build), ROOT, timeout_seconds=float("inf"))
        (build,) = pool.run([job], 1, LOGS)
        if build.counts["failed"]:
            print("The build failed, so no tests ran.")
            return 1
        print(f"Built in {build.finished - build.started:.0f} s.")
    # The tests download nothing. With this variable, each Node.js process would parse all CAs.
    os.environ.pop("NODE_EXTRA_CA_CERTS", None)
    # With this one, each pytest process would compile its plugins and fixtures again.
    os.environ.pop("PYTHONDONTWRITEBYTECODE", None)

    jobs = [job for suite in ([options.suite] if options.suite else SUITES) for job in SUITES[suite]()]
    matches = {
        name: [job for job in jobs if name in f"{job.suite}/{job.name}"]
        for name in options.names or [""]
    }
    if unknown := [name for name, found in matches.items() if not found]:
        parser.error(f"no test file matches {', '.join(unknown)}")
    jobs = [job for job in jobs if any(job in found for found in matches.values())]
    if options.after_short:
        jobs = list(pool.without_short_tests(jobs, LOGS.with_name("short")))
    jobs.sort(key=lambda job: not job.name.startswith(SLOW))
    print(f"Running {len(jobs)} test files, up to {SLOTS} at a time.")
    outcomes = pool.run(jobs, SLOTS, LOGS)
    return 0 if report(outcomes, time.monotonic() - started) else 1


if __name__ == "__main__":
    # A background job inherits an ignored SIGINT. Handling a signal restores its default in the tests.
    for number in (signal.SIGINT, signal.SIGQUIT, signal.SIGTERM):
        signal.signal(number, signal.default_int_handler)
    under_nohup = signal.getsignal(signal.SIGHUP) == signal.SIG_IGN
    signal.signal(signal.SIGHUP, (lambda *_: None) if under_nohup else signal.default_int_handler)
    try:
        sys.exit(main())
    except KeyboardInterrupt:
        sys.exit("Interrupted.")
