"""The README's table, and the list of the stored results that it shows."""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from figures.locks import rivals
from figures.markdown import table, whole
from figures.payments import load_of, name_of
from figures.stored import find

if TYPE_CHECKING:
    from collections.abc import Iterator

    from figures.stored import Json, Results

_LOCK_ROWS: dict[str, Json] = {
    "One lock, four processes, 5 ms of work": {"workload": "handover", "pace_ms": 5},
    "One lock, four processes, no pause": {"workload": "handover", "pace_ms": 0},
    "Free locks, one caller": {"workload": "cycles", "callers": 1},
    "Free locks, 100 callers": {"workload": "cycles", "callers": 100},
}
_LARGE_LINK = "docs/internals/benchmarks.md#a-million-payments"


class _Comparison(NamedTuple):
    """One language's part of a row: the rates per second, and their stored result."""

    own: float
    others: dict[str, float]
    source: str
    rounds: int
    command: str


def performance(results: Results) -> str:
    """Returns the table, followed by a sentence about the large BullMQ run if it is stored."""
    body = []
    for label, comparisons in _rows(results):
        cells = [label]
        for one in comparisons:
            others = (f"{whole(rate)} with {name}" for name, rate in one.others.items())
            cells += [f"**{whole(one.own)}**", "; ".join(others)]
        body.append(cells)
    head = ["Per second, on one server", "Quorlock in Python", "Compared with"]
    text = table([*head, "Quorlock in Node.js", "Compared with"], body)
    for run in _large_runs(results):
        text += (
            f"\nA run of [{run['payments']:,} BullMQ payments]({_LARGE_LINK}) with killed processes "
            f"recorded {whole(run['per_second'])} per second. Redis peaked at "
            f"{run['redis_mb']:,.0f} MB, and a scheduler at {run['scheduler_mb']:,.0f} MB.\n"
        )
    return text


def sources(results: Results) -> str:
    """Returns the table with the stored result and the command of each README figure."""
    body = [
        [label, language, one.source, str(one.rounds), f"`{one.command}`"]
        for label, comparisons in _rows(results)
        for language, one in zip(("Python", "Node.js"), comparisons, strict=True)
    ]
    body += [
        ["The large run", "Node.js", _source("payments", "large", "bullmq"), "1", f"`{run['command']}`"]
        for run in _large_runs(results)
    ]
    return table(["README row", "Language", "Stored result", "Rounds", "Command"], body)


def _rows(results: Results) -> Iterator[tuple[str, list[_Comparison]]]:
    """Yields each row's label, and its comparisons for Python and Node.js."""
    for load in ("loopback", "instant"):
        rows = [find(results.payments["speed"], id=load, queue=queue) for queue in ("celery", "bullmq")]
        yield f"Payments, {load_of(rows[0])}", [_payments(row) for row in rows]
    for label, fields in _LOCK_ROWS.items():
        python, node = (
            find(results.locks, api=api, servers=1, delay_ms=0, **fields) for api in ("threads", "node")
        )
        yield label, [_locks(python, "python"), _locks(node, "node")]


def _payments(row: Json) -> _Comparison:
    own = row["contenders"]["Quorlock"]
    others = {
        name_of(name, row["queue"]): one["value"]
        for name, one in row["contenders"].items()
        if not name.startswith("Quorlock")
    }
    source = _source("payments", "speed", row["id"], row["queue"])
    return _Comparison(own["value"], others, source, own["ratio"]["rounds"], row["command"])


def _locks(row: Json, file: str) -> _Comparison:
    measure = "acquisitions" if row["workload"] == "handover" else "value"
    own = row["contenders"]["current"]
    others = {name: row["contenders"][name][measure] for name in rivals(row, measure)}
    source = _source(file, row["title"])
    return _Comparison(own[measure], others, source, own["ratio"]["rounds"], row["command"])


def _large_runs(results: Results) -> list[Json]:
    return [run for run in results.payments.get("large", []) if run["queue"] == "bullmq"]


def _source(file: str, *keys: str) -> str:
    return f"[{file}.json](results/{file}.json): {', '.join(keys)}"
