#!/usr/bin/env python3
"""Writes the tables of docs/internals/benchmarks.md from the files in tests/bench/results. Standard library only.

usage: tables.py [engine.json] [page.md]; node.json and python.json must be in the directory of engine.json.
"""

import json
import re
import sys
from collections.abc import Iterable
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parents[2]
BEGIN, END = "<!-- by tests/bench/tables.py -->\n", "<!-- end -->\n"
ENGINE = {
    "async": "Quorlock",
    "async, caller's runtime": "Quorlock with `.runtime(…)`",
    "blocking": "Quorlock, blocking calls",
}
OTHERS = {"rslock": "`rslock`", "floor": "Bare client"}

# The names of the workloads in the result files, and on the page.
WORKLOADS = {
    "one after the other": "1 caller",
    "serial": "1 caller",
    "100 at once": "100 callers",
    "hand-over": "Handover",
}

# The measurements of one case, by library and then by name.
Case = dict[str, dict[str, float]]


def rows(cells: Iterable[Iterable[str]]) -> str:
    """Formats the rows of a Markdown table."""
    return "".join(f"| {' | '.join(row)} |\n" for row in cells)


def round_to(value: float, digits: int = 3) -> str:
    """Formats a value as an integer with at most `digits` significant digits."""
    scale = 10 ** max(0, len(str(int(value))) - digits)
    return f"{round(value / scale) * scale:,.0f}"


def uncontended(cases: dict[str, Case], lanes: str, measure: str, unit: str) -> str:
    """Returns the table of one measurement for the uncontended workload `lanes`."""
    head = ["Servers", *OTHERS.values(), *ENGINE.values()]
    table = [head, ["---"] * len(head)]
    for name, case in cases.items():
        if not name.endswith(f", {lanes}"):
            continue
        shown = [in_words(name.removesuffix(f", {lanes}"))]
        for who in (*OTHERS, *ENGINE):
            values = case.get(who)
            text = "" if values is None else f"{round_to(values[measure])}{unit}"
            if values is not None and who in ENGINE:
                text += f" ({values['speed to rslock']:.2f} \N{MULTIPLICATION SIGN})"
            shown.append(text)
        table.append(shown)
    return rows(table)


def costs(cases: dict[str, Case]) -> str:
    """Returns the table of commands and CPU time per cycle with 100 callers."""
    head = ["Servers", "Commands", "Client CPU (µs)", "Total server CPU (µs)"]
    table = [head, ["---"] * len(head)]
    for name, case in cases.items():
        if name.endswith(", 100 at once"):
            ours, theirs = case["async"], case["rslock"]
            cells = [
                f"{ours[one]:.0f} ({theirs[one]:.0f})" for one in ("commands", "cpu", "servers' cpu")
            ]
            table.append([in_words(name.removesuffix(", 100 at once")), *cells])
    return rows(table)


def in_words(case: str) -> str:
    """Converts the name of a case to its label on the page."""
    for name, label in WORKLOADS.items():
        case = case.replace(name, label)
    case = case.replace("1 process(es)", "1 process").replace("(es)", "es")
    return re.sub(r"(\d) node(\(s\)|s)?", lambda n: f"{n[1]} server{'s' * (n[1] != '1')}", case)


def compare_with_fastest(rates: dict[str, float]) -> list[str]:
    """Returns the cells for the fastest other library and for Quorlock."""
    best = max((who for who in rates if not who.startswith("quorlock")), key=lambda who: rates[who])
    ratio = f"{rates['quorlock'] / rates[best]:.2f} \N{MULTIPLICATION SIGN}"
    return [f"{round_to(rates[best])} (`{best}`)", f"{round_to(rates['quorlock'])} ({ratio})"]


def node(results: dict[str, Any]) -> str:
    """Returns the table for the native and WebAssembly engines of the npm package."""
    cases: dict[str, dict[str, float]] = {}
    for figure in results["figures"]:
        if figure["measure"] in {"throughput", "to another"} and figure["bench"] in results["ratios"]:
            cases.setdefault(figure["bench"], {})[figure["who"]] = figure["value"]
    table = [["Case", "Fastest other library", "Quorlock", "WebAssembly (% of native)"], ["---"] * 4]
    for name, rates in cases.items():
        wasm = rates["quorlock, WebAssembly"]
        share = f"{round_to(wasm)} ({100 * wasm / rates['quorlock']:.0f} %)"
        table.append([in_words(name), *compare_with_fastest(rates), share])
    return rows(table)


def python(results: dict[str, dict[str, float]]) -> str:
    """Returns the table for Python with threads and with asyncio."""
    table = [
        ["Case", "Threads: fastest other", "Threads: Quorlock", "asyncio: fastest other", "asyncio: Quorlock"],
        ["---"] * 5,
    ]
    for name, rates in results.items():
        if ", threads," in name:
            shown = in_words(name.replace(" threads,", ""))
            on_loop = results[name.replace("threads", "asyncio")]
            table.append([shown, *compare_with_fastest(rates), *compare_with_fastest(on_loop)])
    return rows(table)


def bindings(folder: Path) -> str:
    """Returns the sections for Node.js and Python."""
    return f"""### Node.js

The table shows acquire-and-release cycles per second. The "Handover" rows show how many times per second
a lock passes from its holder to a waiter. Each row compares Quorlock with the fastest of `redlock`,
`redis-semaphore`, `redlock-universal` and `@sesamecare-oss/redlock`.

{node(json.loads((folder / "node.json").read_text()))}
### Python

The table shows acquire-and-release cycles per second.
Each row compares Quorlock with the fastest of `pottery`, `redlock-ng`
and `aioredlock`. The rows for one server also include `redis-py`.

{python(json.loads((folder / "python.json").read_text()))}
"""


def renewal(cases: dict[str, Case]) -> str:
    """Returns the table of the CPU cost of renewing many leases."""
    head = ["Servers", "Client", "Total server CPU", "Client CPU", "Renewals", "Lost leases"]
    table = [head, ["---"] * len(head)]
    for name, case in cases.items():
        for who, values in case.items():
            cpu = [f"{values[f'{part} CPU']:.0f} % of a core" for part in ("servers", "client")]
            rate, lost = f"{round_to(values['renewals'])}/s", f"{values['lost']:,.0f}"
            table.append([name.split(",")[0], {**OTHERS, **ENGINE}[who], *cpu, rate, lost])
    return rows(table)


def tables(results: dict[str, list[dict[str, str | float]]]) -> str:
    """Returns the sections for Rust."""
    cases: dict[str, dict[str, Case]] = {"uncontended": {}, "renewal": {}}
    for figure in results["figures"]:
        case = cases.get(str(figure["bench"]), {}).setdefault(str(figure["case"]), {})
        case.setdefault(str(figure["who"]), {})[str(figure["measure"])] = float(figure["value"] or 0)
    free = cases["uncontended"]
    return f"""
### Rust: one caller

`rslock` is another Redlock crate. The *bare client* uses the `redis` crate to set and delete a key, with
no lock logic. Neither `rslock` nor the bare client provides fencing tokens.

One caller repeatedly acquires and releases a free lock. The table shows the median time for one
acquire and release.
The number in parentheses is Quorlock's speed relative to `rslock`, so higher is better.

{uncontended(free, "one after the other", "p50", " µs")}
### Rust: 100 concurrent callers

Each caller uses a different lock. The table shows acquire-and-release cycles per second.

{uncontended(free, "100 at once", "throughput", "")}
The next table shows Quorlock's cost for one acquire and release, with 100 callers. The cost for `rslock`
is in parentheses.

{costs(free)}
### Rust: renewing many leases

One client holds 10,000 locks with a TTL of 5 s on five servers.

{renewal(cases["renewal"])}
"""


def main() -> None:
    """Replaces the generated part of the page."""
    source = Path(sys.argv[1]) if len(sys.argv) > 1 else ROOT / "tests/bench/results/engine.json"
    page = Path(sys.argv[2]) if len(sys.argv) > 2 else ROOT / "docs/internals/benchmarks.md"
    written = BEGIN + tables(json.loads(source.read_text())) + bindings(source.parent) + END
    text, count = re.subn(f"{BEGIN}.*?{END}", lambda _: written, page.read_text(), flags=re.DOTALL)
    if count != 1:
        sys.exit(f"{page}: expected exactly one pair of the markers {BEGIN.strip()} and {END.strip()}")
    page.write_text(text)
    print(page)


if __name__ == "__main__":
    main()
