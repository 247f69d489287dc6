"""Benchmarks of the Python binding beside its peers, in one run: a table, and figures as JSON.

Rounds of all libraries are interleaved, so that a busy moment of the machine hits all of them; the
median of the rounds counts. ``bench.py [--seconds S] [--rounds R] [--leases N] [--json FILE]``

``--telemetry`` measures only the cost of metrics and spans.
"""

from __future__ import annotations

import argparse
import json
import math
import statistics
import sys
from functools import partial
from itertools import product
from pathlib import Path
from typing import TYPE_CHECKING, Any

HERE = Path(__file__).parent
sys.path.insert(0, str(HERE.parents[2] / "bindings-python" / "tests"))

import telemetry  # noqa: E402
import workloads  # noqa: E402
from contestants import Async, Blocking  # noqa: E402
from servers import KINDS, VALKEY, Servers  # noqa: E402

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

Figures = dict[str, dict[str, float]]


def interleaved(libraries: list[str], rounds: int, measure: Callable[[str], Any]) -> dict[str, Any]:
    """The median of each library's rounds."""
    found: dict[str, list[Any]] = {library: [] for library in libraries}
    for _ in range(rounds):
        for library in libraries:
            found[library].append(measure(library))
    return {library: _median(values) for library, values in found.items()}


def _median(values: list[Any]) -> Any:
    if isinstance(values[0], dict):
        return {key: statistics.median(value[key] for value in values) for key in values[0]}
    return statistics.median(values)


def free_locks(
    urls: list[str], loops: list[str], seconds: float, rounds: int
) -> Iterator[tuple[str, dict[str, Any]]]:
    """Cycles per second of each library, with threads and on each of these event loops."""
    single = ["redis-py"] if len(urls) == 1 else []
    for tasks, how in ((1, "serial"), (100, "100 at once")):
        measure = partial(workloads.blocking_cycles, urls=urls, threads=tasks, seconds=seconds)
        yield f"threads, {how}", interleaved(["quorlock", *Blocking.peers, *single], rounds, measure)
        for loop in loops:
            measure = partial(
                workloads.async_cycles,
                urls=urls,
                tasks=tasks,
                seconds=seconds,
                is_uvloop=loop == "uvloop",
            )
            yield f"{loop}, {how}", interleaved(["quorlock", *Async.peers, *single], rounds, measure)


def show(title: str, unit: str, figures: dict[str, float], better: str = "more") -> None:
    """One table: each library, and Quorlock's factor over the best peer."""
    peers = {library: value for library, value in figures.items() if library != "quorlock"}
    print(f"\n{title} ({unit})")
    for library, value in figures.items():
        print(f"  {library:12} {value:12,.2f}")
    if peers and "quorlock" in figures:
        best = max(peers.values()) if better == "more" else min(peers.values())
        ours, theirs = figures["quorlock"], best
        over, under = (ours, theirs) if better == "more" else (theirs, ours)
        factor = over / under if under else math.inf
        print(f"  {'factor':12} {factor:12.1f} over the best peer")


def main() -> None:
    """Measures everything."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seconds", type=float, default=0.4)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--leases", type=int, default=10_000)
    parser.add_argument("--json", type=Path)
    parser.add_argument("--telemetry", action="store_true", help="measure only metrics and spans")
    options = parser.parse_args()
    results: Figures = {}

    def table(title: str, unit: str, figures: dict[str, float], better: str = "more") -> None:
        show(title, unit, figures, better)
        results[title] = figures

    if options.telemetry:
        for how, cost in (("threads", telemetry.blocking_cost), ("asyncio", telemetry.asyncio_cost)):
            costs = interleaved(telemetry.SETUPS, options.rounds, cost)
            table(f"{how}: CPU time of an acquire and release", "µs", costs)
    else:
        compare_with_peers(options, table)
    if options.json:
        options.json.write_text(json.dumps(results, indent=1) + "\n")


def compare_with_peers(options: argparse.Namespace, table: Callable[..., None]) -> None:
    """Runs every benchmark except that of metrics and spans, and passes the figures to `table`."""
    calls = 5_000
    table(
        "bridge: a call that does nothing",
        "µs",
        {
            "blocking": workloads.bridge(False, False, calls),
            "asyncio": workloads.bridge(True, False, calls),
            "uvloop": workloads.bridge(True, True, calls),
        },
    )
    seconds, rounds = options.seconds, options.rounds
    for kind, nodes in product(KINDS, (1, 5)):
        with Servers(nodes, kind) as servers:
            loops = ["asyncio", "uvloop"] if kind == VALKEY else ["asyncio"]
            for how, figures in free_locks(servers.urls, loops, seconds, rounds):
                table(f"{kind}, {nodes} nodes, {how}", "cycles/s", figures)
    with Servers(5) as five:
        for processes in (1, 4):
            # aioredlock's waiters in several processes did not come to an end within minutes.
            peers = Async.peers if processes == 1 else Async.peers[:2]
            figures = interleaved(
                ["quorlock", *peers],
                rounds,
                partial(
                    workloads.handovers,
                    urls=five.urls,
                    processes=processes,
                    seconds=max(3.0, seconds),
                ),
            )
            for key, unit in (("handovers_per_second", "1/s"), ("slowest_by_fastest", "")):
                chosen = {library: values[key] for library, values in figures.items()}
                table(f"20 waiters in {processes} processes: {key}", unit, chosen)
        if options.leases:
            # aioredlock is the one peer that renews by itself. Its tasks outlive their loop, and
            # would bury the results under their tracebacks.
            sys.unraisablehook = lambda _: None
            figures = {
                one: workloads.renewals(one, five.urls, options.leases, 25.0)
                for one in ("quorlock", "aioredlock")
            }
            for key, unit in (("lost", "leases"), ("processor_share", "s/s")):
                chosen = {library: values[key] for library, values in figures.items()}
                table(f"{options.leases} renewed leases: {key}", unit, chosen, "less")


if __name__ == "__main__":
    main()
