#!/usr/bin/env python3
"""Writes the tables of docs/internals/benchmarks.md from the files in tests/bench/results. Standard library only.

usage: tables.py [engine.json] [page.md]; node.json and python.json stand beside the first.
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

# Measures by name, for each contender of a case.
Case = dict[str, dict[str, float]]


def rows(cells: Iterable[Iterable[str]]) -> str:
    """Lines of a Markdown table."""
    return "".join(f"| {' | '.join(row)} |\n" for row in cells)


def round_to(value: float, digits: int = 3) -> str:
    """No more digits than the measurement has."""
    scale = 10 ** max(0, len(str(int(value))) - digits)
    return f"{round(value / scale) * scale:,.0f}"


def uncontended(cases: dict[str, Case], lanes: str, measure: str, unit: str) -> str:
    """What a lock takes in every case of so many callers."""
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
    """What a cycle costs client and servers with 100 callers, beside what it does with `rslock`."""
    head = ["Servers", "Commands", "CPU of the client, µs", "CPU of all servers, µs"]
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
    """A case as the page names it."""
    case = case.replace("1 process(es)", "1 process").replace("(es)", "es")
    return re.sub(r"(\d) node(\(s\)|s)?", lambda n: f"{n[1]} server{'s' * (n[1] != '1')}", case)


def beside_best(rates: dict[str, float]) -> list[str]:
    """The fastest other library, and Quorlock beside it."""
    best = max((who for who in rates if not who.startswith("quorlock")), key=lambda who: rates[who])
    ratio = f"{rates['quorlock'] / rates[best]:.2f} \N{MULTIPLICATION SIGN}"
    return [f"{round_to(rates[best])} (`{best}`)", f"{round_to(rates['quorlock'])} ({ratio})"]


def node(results: dict[str, Any]) -> str:
    """Both engines of the npm package."""
    cases: dict[str, dict[str, float]] = {}
    for figure in results["figures"]:
        if figure["measure"] in {"throughput", "to another"} and figure["bench"] in results["ratios"]:
            cases.setdefault(figure["bench"], {})[figure["who"]] = figure["value"]
    table = [["Case", "Fastest other", "Quorlock", "As WebAssembly (share of native)"], ["---"] * 4]
    for name, rates in cases.items():
        wasm = rates["quorlock, WebAssembly"]
        share = f"{round_to(wasm)} ({100 * wasm / rates['quorlock']:.0f} %)"
        table.append([in_words(name), *beside_best(rates), share])
    return rows(table)


def python(results: dict[str, dict[str, float]]) -> str:
    """Threads and asyncio side by side."""
    table = [
        ["Case", "Threads: fastest other", "Quorlock", "asyncio: fastest other", "Quorlock"],
        ["---"] * 5,
    ]
    for name, rates in results.items():
        if ", threads," in name:
            shown = in_words(name.replace(" threads,", "").replace("serial", "one after the other"))
            on_loop = results[name.replace("threads", "asyncio")]
            table.append([shown, *beside_best(rates), *beside_best(on_loop)])
    return rows(table)


def bindings(folder: Path) -> str:
    """The tables of Node.js and Python with their captions."""
    return f"""**Node.js** (pairs or hand-overs per second), beside `redlock`, `redis-semaphore`,
`redlock-universal` and `@sesamecare-oss/redlock`

{node(json.loads((folder / "node.json").read_text()))}
**Python** (pairs per second), beside `pottery`, `redlock-ng`, `aioredlock` and, on one server,
`redis-py`

{python(json.loads((folder / "python.json").read_text()))}
"""


def renewal(cases: dict[str, Case]) -> str:
    """What it takes to keep many leases alive."""
    head = ["Servers", "Client", "CPU of all servers", "CPU of the client", "Renewals", "Lost"]
    table = [head, ["---"] * len(head)]
    for name, case in cases.items():
        for who, values in case.items():
            cpu = [f"{values[f'{part} CPU']:.0f} % of a core" for part in ("servers", "client")]
            rate, lost = f"{round_to(values['renewals'])}/s", f"{values['lost']:,.0f}"
            table.append([name.split(",")[0], {**OTHERS, **ENGINE}[who], *cpu, rate, lost])
    return rows(table)


def tables(results: dict[str, list[dict[str, str | float]]]) -> str:
    """All tables with their captions."""
    cases: dict[str, dict[str, Case]] = {"uncontended": {}, "renewal": {}}
    for figure in results["figures"]:
        case = cases.get(str(figure["bench"]), {}).setdefault(str(figure["case"]), {})
        case.setdefault(str(figure["who"]), {})[str(figure["measure"])] = float(figure["value"] or 0)
    free = cases["uncontended"]
    return f"""
`rslock` is the Redlock crate that Rust programs have beside Quorlock. The *bare client* is the `redis`
crate, which sets a key, deletes it again and does nothing else. Neither counts a fencing token.

**One free lock, acquired and released again and again** (median time of the pair; in brackets how fast
that is beside `rslock`, more is better)

{uncontended(free, "one after the other", "p50", " µs")}
**100 callers at once, each with a lock of its own** (pairs per second)

{uncontended(free, "100 at once", "throughput", "")}
**What one of these pairs costs** (in brackets with `rslock`)

{costs(free)}
**10,000 leases with a ttl of 5 s, kept alive on five servers**

{renewal(cases["renewal"])}
"""


def main() -> None:
    """Writes the page anew, but for what stands around the tables."""
    source = Path(sys.argv[1]) if len(sys.argv) > 1 else ROOT / "tests/bench/results/engine.json"
    page = Path(sys.argv[2]) if len(sys.argv) > 2 else ROOT / "docs/internals/benchmarks.md"
    written = BEGIN + tables(json.loads(source.read_text())) + bindings(source.parent) + END
    text, count = re.subn(f"{BEGIN}.*?{END}", lambda _: written, page.read_text(), flags=re.DOTALL)
    if count != 1:
        sys.exit(f"{page}: has no place for the tables")
    page.write_text(text)
    print(page)


if __name__ == "__main__":
    main()
