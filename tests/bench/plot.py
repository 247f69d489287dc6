#!/usr/bin/env python3
"""Draws docs/internals/benchmarks.svg from the files in tests/bench/results. Standard library only.

usage: plot.py [engine.json] [picture.svg]; the other result files must be in the directory of engine.json.
"""

import json
import sys
from html import escape
from pathlib import Path

from tables import LANGUAGES, cases_of, in_words, read_comparison

ROOT = Path(__file__).resolve().parents[2]
WIDTH, LEFT, BAR, GAP = 900, 320, 15, 5
INK, FAINT, GOOD, BAD, FLOOR, GRID = "#1f2328", "#656d76", "#2f7d4f", "#b4432f", "#9aa4af", "#d8dee4"


class Picture:
    """Lines of SVG from the top down."""

    def __init__(self):
        self.parts, self.y = [], 0

    def text(self, x, y, text, size=12, fill=INK, anchor="start", weight="normal"):
        self.parts.append(
            f'<text x="{x:.1f}" y="{y:.1f}" font-size="{size}" fill="{fill}" '
            f'text-anchor="{anchor}" font-weight="{weight}">{escape(text)}</text>'
        )

    def rect(self, x, y, width, height, fill):
        self.parts.append(
            f'<rect x="{x:.1f}" y="{y:.1f}" width="{max(width, 1):.1f}" '
            f'height="{height}" rx="2" fill="{fill}"/>'
        )

    def rule(self, x, top, bottom, fill, dash=""):
        self.parts.append(
            f'<line x1="{x:.1f}" y1="{top:.1f}" x2="{x:.1f}" y2="{bottom:.1f}" '
            f'stroke="{fill}" stroke-dasharray="{dash}"/>'
        )

    def bars(self, title, rows, unit, limit=None, limit_text=""):
        """One bar per (label, value, colour, note)."""
        self.y += 34
        self.text(20, self.y, title, 14, weight="bold")
        if limit is not None:
            self.text(WIDTH - 20, self.y, limit_text, 11, FAINT, "end")
        self.y += 10
        room = WIDTH - LEFT - 200
        most = max([value for _, value, _, _ in rows] + [limit or 0]) or 1
        top = self.y
        bottom = top + len(rows) * (BAR + GAP)
        for label, value, colour, note in rows:
            self.text(LEFT - 10, self.y + BAR - 3, label, 12, anchor="end")
            self.rect(LEFT, self.y, room * value / most, BAR, colour)
            number = f"{value:.2f}" if value < 100 else f"{value:,.0f}"
            words = f"{number} {unit}" + (f" · {note}" if note else "")
            self.text(LEFT + room + 12, self.y + BAR - 3, words, 11, FAINT)
            self.y += BAR + GAP
        self.rule(LEFT, top - 2, bottom, GRID)
        if limit is not None:
            self.rule(LEFT + room * limit / most, top - 4, bottom, INK, "3 3")

    def svg(self):
        height = self.y + 24
        return (
            f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {WIDTH} {height}" '
            f'font-family="system-ui, sans-serif" role="img" aria-label="Benchmarks of Quorlock">\n'
            f'<rect width="{WIDTH}" height="{height}" fill="#ffffff"/>\n'
            + "\n".join(self.parts)
            + "\n</svg>\n"
        )


def draw_binding(picture: Picture, language: str, results: dict) -> None:
    """Draws the rows that have a target, and the slowest row relative to each earlier release."""
    server, bars, slowest = results["machine"]["server"], [], {}
    for row in results["rows"]:
        ratios = {name: one["ratio"]["median"] for name, one in row["contenders"].items()}
        if row["target"] and row["best_peer"]:
            value = ratios[row["best_peer"]]
            bars.append((row["title"], value, GOOD if value >= row["target"] else BAD, f"target {row['target']:g}"))
        for name, one in row["contenders"].items():
            if one["role"] == "earlier" and (name not in slowest or ratios[name] < slowest[name][1]):
                slowest[name] = (row["title"], ratios[name], BAD if name in row["regressions"] else GOOD, name)
    if bars:
        picture.bars(f"{language}, {server}: speed relative to the fastest other library", bars, "×", 1.0, "other library = 1")
    if slowest:
        title = f"{language}, {server}: lowest speed relative to each earlier release"
        picture.bars(title, list(slowest.values()), "×", 0.95, "target: at least 0.95")


def draw_other_server(picture: Picture, results: dict) -> None:
    """Draws the rows that have a target in a Rust run with a selected server."""
    targets = {target["what"]: target for target in results["targets"]}
    bars = [
        (in_words(name.partition(", ")[2]), target["value"], GOOD if target["met"] else BAD, f"target {target['at_least']:g}")
        for name in cases_of(results)["uncontended"]
        if (target := targets.get(f"{name}, async"))
    ]
    if bars:
        picture.bars(f"Rust, {results['machine']['server']}: speed relative to rslock", bars, "×", 1.0, "rslock = 1")


def draw(results, folder):
    table = {}
    for figure in results["figures"]:
        key = (figure["bench"], figure["case"], figure["who"])
        table.setdefault(key, {})[figure["measure"]] = figure["value"]
    machine = results["machine"]
    picture = Picture()
    picture.y = 30
    picture.text(20, picture.y, "Quorlock compared with other lock libraries", 18, weight="bold")
    picture.y += 20
    where = f"{machine['cores']} cores of {machine['processor']}, {machine['server']}, all on one machine"
    picture.text(20, picture.y, where, 12, FAINT)

    for lanes, callers in (("one after the other", "1 caller"), ("100 at once", "100 callers")):
        rows = []
        for (bench, case, who), values in table.items():
            if bench != "uncontended" or who != "async" or not case.endswith(lanes):
                continue
            target = 0.7 if "1 node" in case and lanes != "one after the other" else 1.0
            value = values["speed to rslock"]
            note = f"{values['throughput']:,.0f}/s"
            rows.append((case.removesuffix(f", {lanes}"), value, GOOD if value >= target else BAD, note))
        if rows:
            title = f"Acquire + release, {callers}: speed relative to rslock (higher is better)"
            picture.bars(title, rows, "×", 1.0, "rslock = 1")
    gaps = [
        (
            f"{case}, {who.removeprefix('async, ')}",
            values["gap p50 in round trips"],
            GOOD if values["gap p50 in round trips"] <= 3 else BAD,
            f"{values['gap p50']:,.0f} µs",
        )
        for (bench, case, who), values in table.items()
        if bench == "handover" and who != "floor"
    ]
    if gaps:
        title = "Handover between processes, 5 nodes: median time in round trips of the bare client"
        picture.bars(title, gaps, "round trips", 3, "target: at most 3")
    costs = [
        (
            f"{case}, {who.replace('async', 'Quorlock')}",
            values["servers CPU"],
            FLOOR if who != "async" else GOOD if values["lost"] == 0 else BAD,
            f"client {values['client CPU']:.0f} %, {values['lost']:.0f} lost",
        )
        for (bench, case, who), values in table.items()
        if bench == "renewal"
    ]
    if costs:
        picture.bars("Renewing leases with a 5 s TTL, 5 nodes: total server CPU in % of one core", costs, "%")
    turns = [
        (
            f"8 processes of 16 callers, {case.replace('cohorts', 'local handover')}",
            values["sections"],
            GOOD if case == "with cohorts" else FLOOR,
            f"longest wait {values['longest wait of a process']:.0f} ms",
        )
        for (bench, case, _), values in table.items()
        if bench == "cohort"
    ]
    if turns:
        picture.bars(
            "One contended lock, 5 nodes: acquisitions per second", turns, "/s"
        )
    multi = [
        (
            f"{case.split(',')[0]}, {who}",
            values["p50 to one lock"],
            FLOOR if who != "multi of 10" else GOOD if values["p50 to one lock"] <= 1.5 else BAD,
            f"{values['p50']:.0f} µs",
        )
        for (bench, case, who), values in table.items()
        if bench == "multi" and who != "one lock"
    ]
    if multi:
        title = "Ten resources, acquire + release: median time relative to one lock"
        picture.bars(title, multi, "×", 1.5, "target: at most 1.5")
    for path in sorted(folder.glob("engine-*.json")):
        draw_other_server(picture, json.loads(path.read_text()))
    for language, title in LANGUAGES.items():
        draw_binding(picture, title, read_comparison(folder / f"{language}.json"))
    return picture.svg()


def main():
    source = Path(sys.argv[1]) if len(sys.argv) > 1 else ROOT / "tests/bench/results/engine.json"
    target = Path(sys.argv[2]) if len(sys.argv) > 2 else ROOT / "docs/internals/benchmarks.svg"
    target.write_text(draw(json.loads(source.read_text()), source.parent))
    print(target)


if __name__ == "__main__":
    main()
