"""Compares Quorlock's packages with earlier releases and with other lock libraries.

Exits with status 1 if a row is more than 5% slower than an earlier release, and with status 2 if the
benchmark cannot run. Empty loops are only reported.
"""

from __future__ import annotations

import argparse
import re
import subprocess
import sys
import time
from contextlib import ExitStack, closing
from pathlib import Path
from typing import TYPE_CHECKING, TypeVar

sys.path.append(str(Path(__file__).resolve().parents[3] / "tests/support/python"))

from contenders import CURRENT, contenders_of
from idle import BusyMachineError, check_results_can_be_stored, wait_for_idle_cores
from network import Network
from packages import ROOT, install
from processes import BenchmarkError
from rows import Row, published_rounds, rows_of
from runner import Runner
from storage import command_of, describe_machine, store_row

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from contenders import Contender
    from job_rows import JobRow
    from results import Result

_Row = TypeVar("_Row", Row, "JobRow")

#: The default duration of a run with all rows.
SECONDS = {"node": 280, "python": 320, "c": 52}
#: The share of the duration for all contenders. The rest is for unclear comparisons of releases.
FIRST_PASS = 0.65
EXTRA_SECONDS = 2


def parse_arguments() -> argparse.Namespace:
    """Parses the command line."""
    parser = argparse.ArgumentParser(description=__doc__)
    add = parser.add_argument
    add("language", choices=SECONDS)
    add("--packages", type=Path, required=True, help="directory with the current version's packages")
    add(
        "--earlier",
        action="append",
        default=[],
        metavar="COMMIT|NAME=DIRECTORY",
        help="an earlier release to build from a commit, or its packages (repeatable)",
    )
    add("--server", help="path or name of the server binary (default: the pinned Valkey)")
    add(
        "--row",
        action="append",
        help="only rows with all these comma-separated parts, as in '1 server, loopback' (repeatable)",
    )
    add("--no-peers", action="store_true", help="measure only Quorlock's native releases")
    add(
        "--proxy",
        action="store_true",
        help="in rows with latency, hide the client's address like a proxy",
    )
    length = parser.add_mutually_exclusive_group().add_argument
    length("--published", action="store_true", help="only the published rows, with fixed rounds")
    length("--seconds", type=float, help="approximate duration. Each row runs at least five rounds.")
    add("--json", type=Path, help="result file for tests/bench/tables.py. Other rows in it are kept.")
    return parser.parse_args()


def select_rows(rows: list[_Row], patterns: list[str] | None) -> list[_Row]:
    """Returns the rows that match one of the patterns, or all rows if there are no patterns."""
    selected = set() if patterns else set(rows)
    for pattern in patterns or []:
        parts = {part.strip() for part in pattern.split(",")}
        matches = {row for row in rows if parts <= set(row.title.split(", "))}
        if not matches:
            titles = "".join(f"\n  {row.title}" for row in rows)
            raise BenchmarkError(f"no row matches {pattern!r}. The rows are:{titles}")
        selected |= matches
    return [row for row in rows if row in selected]


def install_releases(options: argparse.Namespace) -> dict[str, Path]:
    """Installs the current and the earlier releases. Commits are built once and then cached."""
    releases = {CURRENT: install(options.language, options.packages)}
    for earlier in options.earlier:
        name, _, directory = earlier.partition("=")
        if not directory:
            command = ["bash", str(ROOT / "scripts/package-commit.sh"), name, options.language]
            directory = subprocess.check_output(command, text=True).strip()
            name = name[:7] if re.fullmatch("[0-9a-f]{40}", name) else name
        if name in releases or len(name.split()) != 1:
            raise BenchmarkError(f"--earlier {earlier}: the name must be unique and have no spaces")
        releases[name] = install(options.language, Path(directory))
    return releases


def show(result: Result) -> None:
    """Prints a row, with one line per contender."""
    row = result.to_json()
    unit = "% CPU" if row["workload"] == "renew" else "/s"
    print(f"\n{row['title']} (PING takes {row['round_trip_ms']:.2f} ms)")
    for name, contender in row["contenders"].items():
        cpu = f"{contender['cpu_us']:,.0f} µs CPU" if contender["cpu_us"] else ""
        line = f"  {name:24}{contender['value']:10,.{0 if unit == '/s' else 1}f} {unit:6}{cpu:>13}"
        if row["workload"] == "start":
            line = f"  {name:24}{1000 / contender['value']:10,.0f} ms"
        if name != CURRENT:
            ratio = "   current is {median:.2f} x ({low:.2f} to {high:.2f}, {rounds} rounds)"
            line += ratio.format(**contender["ratio"])
            line += f", {contender['cpu_ratio']:.2f} x by CPU" if contender["cpu_ratio"] else ""
        if row["workload"] == "handover":
            waits = "   {acquisitions:,.0f} acquisitions/s, longest wait {longest_wait_ms:,.0f} ms"
            line += waits.format(**contender)
        if name == row["best_peer"] and row["target"]:
            met = contender["ratio"]["median"] >= row["target"]
            line += f"  target {row['target']} {'met' if met else 'MISSED'}"
        print(line.rstrip() + ("  SLOWER" if name in row["regressions"] else ""), flush=True)


def select_contenders(row: Row, releases: dict[str, Path], has_peers: bool) -> list[Contender]:
    """Returns the contenders of a row, or only Quorlock's native releases."""
    return [one for one in contenders_of(row, releases) if has_peers or one.name in releases]


def measure_published(
    runner: Runner, rounds: dict[Row, int], releases: dict[str, Path], has_peers: bool
) -> Iterator[Result]:
    """Yields each row as soon as it is measured, so that a later failure does not lose it."""
    for row, count in rounds.items():
        contenders = select_contenders(row, releases, has_peers)
        wait_for_idle_cores()
        result = runner.measure_rounds(row, contenders, count)
        show(result)
        yield result


def measure(
    runner: Runner, rows: list[Row], releases: dict[str, Path], seconds: float, has_peers: bool
) -> list[Result]:
    """Measures all rows, and then spends the remaining time on the rows closest to the bound."""
    start, results = time.monotonic(), []
    # If the minimum rounds exceed a row's share of the time, the least important rows get less time.
    ordered = sorted(rows, key=lambda row: (row.target is None, -row.weight))
    for index, row in enumerate(ordered):
        contenders = select_contenders(row, releases, has_peers)
        before_wait = time.monotonic()
        wait_for_idle_cores()
        now = time.monotonic()
        start += now - before_wait
        share = row.weight / sum(later.weight for later in ordered[index:])
        deadline = now + (start + seconds * FIRST_PASS - now) * share
        results.append(runner.measure(row, contenders, deadline))
        show(results[-1])
    while time.monotonic() + EXTRA_SECONDS < start + seconds:
        unclear = [result for result in results if result.needs_extra_rounds()]
        if not unclear:
            break
        # Rows that would fail the run come first, but a row loses priority with each repetition.
        chosen = min(
            unclear,
            key=lambda one: (
                len(one.extra_rounds) // 60,
                not one.regressions(),
                len(one.extra_rounds) > 0,
                one.certainty(),
            ),
        )
        runner.add_rounds(chosen, EXTRA_SECONDS)
    if repeated := [result for result in results if result.extra_rounds]:
        print("\nRows with extra rounds:")
        for result in repeated:
            show(result)
    return sorted(results, key=lambda result: rows.index(result.row))


def run(options: argparse.Namespace, releases: dict[str, Path]) -> list[Result]:
    """Measures the selected rows, and stores them if `--json` is given."""
    published = published_rounds(options.language)
    all_rows = list(published) if options.published else rows_of(options.language)
    rows, results = select_rows(all_rows, options.row), []
    with ExitStack() as stack:
        network = Network(stack, options.server, options.proxy)
        machine = describe_machine(options.language, network.server_version)
        print("{runtime}, {server}, {cores} cores".format(**machine))
        runner = stack.enter_context(closing(Runner(network)))
        measured: Iterable[Result]
        if options.published:
            rounds = {row: published[row] for row in rows}
            measured = measure_published(runner, rounds, releases, not options.no_peers)
        else:
            share = sum(row.weight for row in rows) / sum(row.weight for row in all_rows)
            seconds = options.seconds or max(10, SECONDS[options.language] * share)
            measured = measure(runner, rows, releases, seconds, not options.no_peers)
        for result in measured:
            results.append(result)
            if options.json:
                command = command_of(options.language, result.row.title, options.published)
                stored = result.to_json() | {"command": command, "machine": machine}
                store_row(options.json, [row.title for row in all_rows], stored)
    return results


def main() -> int:
    """Runs the benchmark, and returns the exit status."""
    options = parse_arguments()
    if options.json:
        check_results_can_be_stored()
    releases = install_releases(options)
    results = run(options, releases)
    print()
    slower = [(result, name) for result in results for name in result.regressions()]
    for result, name in slower:
        ratio = result.ratio(name)
        note = "" if ratio.certainty > 1 else ". The result is within noise: repeat it with --row."
        print(f"REGRESSION: {result.row.title}: {ratio.median:.3f} of the speed of {name}{note}")
    if not slower and len(releases) > 1:
        print("Apart from empty loops, no row is more than 5% slower than an earlier release.")
    return 1 if slower else 0


if __name__ == "__main__":
    try:
        sys.exit(main())
    except (BenchmarkError, BusyMachineError, subprocess.CalledProcessError, BrokenPipeError) as error:
        print(f"benchmark failed: {error}", file=sys.stderr)
        sys.exit(2)
