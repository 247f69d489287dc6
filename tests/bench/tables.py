#!/usr/bin/env python3
"""Writes the tables of docs/internals/benchmarks.md from the files in tests/bench/results. Standard library only.

usage: tables.py [engine.json] [page.md]

node.json, python.json and c.json must be in the directory of engine.json. Each engine-*.json in that
directory adds a table for a run with another server. Every table comes from one file, and so from one run.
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
LANGUAGES = {"node": "Node.js", "python": "Python", "c": "C"}
TIMES = "\N{MULTIPLICATION SIGN}"

# The names of the workloads in the result files, and on the page.
WORKLOADS = {
    "one after the other": "1 caller",
    "100 at once": "100 callers",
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
    return re.sub(r"(\d) nodes?", lambda n: f"{n[1]} server{'s' * (n[1] != '1')}", case)


def verdict(ratio: float, target: float | None) -> str:
    """Formats a target and whether the ratio meets it."""
    return "" if target is None else f"{target:g} {TIMES}, {'met' if ratio >= target else '**missed**'}"


def cell(row: dict[str, Any], name: str | None) -> str:
    """Formats a contender's result, followed by the current version's ratio to that result."""
    contender = row["contenders"].get(name)
    if contender is None:
        return ""
    value = contender["value"]
    text = f"{value:.1f} % of a core" if row["workload"] == "renew" else round_to(value)
    if row["workload"] == "cycles":
        text = f"{round_to(row['callers'] * 1e6 / value)} µs, {round_to(contender['cpu_us'])} µs CPU"
    if contender["role"] == "current":
        return text
    ratio = f"{contender['ratio']['median']:.2f} {TIMES}"
    return f"{text} (**{ratio}, slower**)" if name in row["regressions"] else f"{text} ({ratio})"


def comparison(results: list[dict[str, Any]]) -> str:
    """Returns the table of one run of tests/bench/compare, without empty columns."""
    roles = {name: one["role"] for row in results for name, one in row["contenders"].items()}
    earlier = [name for name, role in roles.items() if role == "earlier"]
    variants = [name for name, role in roles.items() if role == "variant"]
    head = ["Case", "Quorlock", "Fastest other library", "Target"]
    head += [*(f"Quorlock {name}" for name in earlier), *variants]
    body = []
    for row in results:
        peer, against = row["best_peer"], ["", ""]
        if peer is not None:
            ratio = row["contenders"][peer]["ratio"]["median"]
            against = [f"`{peer}`: {cell(row, peer)}", verdict(ratio, row["target"])]
        others = [cell(row, name) for name in earlier + variants]
        body.append([row["title"], cell(row, "current"), *against, *others])
    used = [index for index in range(len(head)) if any(line[index] for line in body)]
    return rows([line[index] for index in used] for line in [head, ["---"] * len(head), *body])


def read_comparison(path: Path) -> dict[str, Any]:
    """Reads the results of a binding, or exits with the command that records them."""
    results: dict[str, Any] = json.loads(path.read_text()) if path.exists() else {}
    if "rows" not in results:
        sys.exit(f'{path} has no results. Run: make bench-{path.stem} ARGS="--json {path}"')
    return results


def bindings(folder: Path) -> str:
    """Returns the sections for Node.js, Python and C."""
    text = ""
    for language, title in LANGUAGES.items():
        results = read_comparison(folder / f"{language}.json")
        text += f"""### {title}

The table shows the time and CPU time of one acquire plus release, handovers per second, or the client's CPU time for renewal, with {results["machine"]["server"]}.
A time in the first column is the network round trip. A number in parentheses is the current version's speed relative to
that column, so higher is better.

{comparison(results["rows"])}
"""
    return text


def other_server(results: dict[str, Any]) -> str:
    """Returns the section for a Rust run with a selected server."""
    targets = {target["what"]: target.get("at_least") for target in results["targets"]}
    head = ["Case", "Quorlock", "`rslock`", "Target", "Bare client"]
    table = [head, ["---"] * len(head)]
    for name, case in cases_of(results)["uncontended"].items():
        ours = case["async"]
        theirs = {
            who: f"{round_to(case[who]['throughput'])} ({ours[f'speed to {who}']:.2f} {TIMES})"
            for who in OTHERS
        }
        target = verdict(ours["speed to rslock"], targets.get(f"{name}, async"))
        label = in_words(name.partition(", ")[2])
        table.append([label, round_to(ours["throughput"]), theirs["rslock"], target, theirs["floor"]])
    return f"""### Rust: {results["machine"]["server"]}

The table shows cycles per second. A number in parentheses is Quorlock's speed relative to that column.
With one caller, that number compares the median times of a cycle.

{rows(table)}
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


def cases_of(results: dict[str, Any]) -> dict[str, dict[str, Case]]:
    """Groups the figures of a Rust run by benchmark and case."""
    cases: dict[str, dict[str, Case]] = {"uncontended": {}, "renewal": {}}
    for figure in results["figures"]:
        case = cases.get(figure["bench"], {}).setdefault(figure["case"], {})
        case.setdefault(figure["who"], {})[figure["measure"]] = float(figure["value"] or 0)
    return cases


def tables(results: dict[str, Any]) -> str:
    """Returns the sections for Rust."""
    cases = cases_of(results)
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
    others = [json.loads(path.read_text()) for path in sorted(source.parent.glob("engine-*.json"))]
    rust = tables(json.loads(source.read_text())) + "".join(map(other_server, others))
    written = BEGIN + rust + bindings(source.parent) + END
    text, count = re.subn(f"{BEGIN}.*?{END}", lambda _: written, page.read_text(), flags=re.DOTALL)
    if count != 1:
        sys.exit(f"{page}: expected exactly one pair of the markers {BEGIN.strip()} and {END.strip()}")
    page.write_text(text)
    print(page)


if __name__ == "__main__":
    main()
