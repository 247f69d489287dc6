"""The tables about payments."""

from __future__ import annotations

from typing import TYPE_CHECKING

from figures.markdown import QUEUES, RATIO, interval, rounded, table, whole

if TYPE_CHECKING:
    from figures.stored import Json, Results

PLAIN = "plain"
_LOAD_ORDER = ("loopback", "network", "durable", "instant")


def speed_rows(results: Results) -> list[Json]:
    """Returns the rows in a fixed order, because the file has them in the order of measurement."""
    return sorted(results.payments["speed"], key=lambda r: (_LOAD_ORDER.index(r["id"]), r["queue"]))


def load_of(row: Json) -> str:
    """Describes a row's load without its slots, which depend on the queue."""
    parts = [f"provider of {row['provider_ms']:g} ms" if row["provider_ms"] else "instant provider"]
    if row["round_trip_ms"]:
        parts.append(f"round trips of {row['round_trip_ms']:g} ms")
    if row["is_durable"]:
        parts.append("durable commits")
    return ", ".join(parts)


def name_of(contender: str, queue: str) -> str:
    """Returns a contender's name for readers."""
    return f"plain {QUEUES[queue]}" if contender == PLAIN else contender


def _capitalized(name: str) -> str:
    return name if name == "pg-boss" else name[0].upper() + name[1:]


def speed(results: Results) -> str:
    """Returns the table of rates. Only the first line of each load names the load."""
    body = []
    for row in speed_rows(results):
        load = f"{QUEUES[row['queue']]}, {row['slots']} slots, {load_of(row)}"
        for name, one in row["contenders"].items():
            ratio = "" if name == PLAIN else interval(one["ratio"])
            contender = _capitalized(name_of(name, row["queue"]))
            body.append([load, contender, rounded(one["value"]), ratio])
            load = ""
    return table(["Load", "Contender", "Payments/s", RATIO], body)


def recovery(results: Results) -> str:
    """Returns the table of the times until a killed worker's payment is recorded."""
    body = []
    for entry in sorted(results.payments["recovery"], key=lambda one: one["queue"]):
        queue, name, seconds = entry["queue"], entry["contender"], entry["seconds"]
        contender = f"Quorlock with {QUEUES[queue]}" if name == "Quorlock" else name_of(name, queue)
        time = "Not before the run ended" if seconds is None else f"{rounded(seconds)} s"
        body.append(["Python" if queue == "celery" else "Node.js", _capitalized(contender), time])
    return table(["Language", "Contender", "Recorded after"], body)


def large(results: Results) -> str:
    """Returns the table of the large runs, or nothing if none is stored."""
    body = [
        [
            QUEUES[run["queue"]],
            f"{run['payments']:,}",
            f"{run['failing']:,}",
            f"{rounded(run['seconds'] / 60)} min",
            whole(run["per_second"]),
            f"{run['jobs_per_row']:.3f}",
            f"{run['scheduler_mb']:,.0f} MB",
            f"{run['redis_mb']:,.0f} MB",
        ]
        for run in sorted(results.payments.get("large", []), key=lambda run: run["queue"])
    ]
    head = ["Queue", "Payments", "Always failing", "Time", "Payments/s", "Jobs per payable row"]
    return table([*head, "Scheduler's peak memory", "Redis's peak memory"], body) if body else ""


def memory(results: Results) -> str:
    """Returns the table of Redis's memory per payment, with one column for each queue."""
    runs = sorted(results.payments["memory"], key=lambda run: run["queue"])
    body = [
        [state, *(f"{run['bytes'][state] / 1000:.2f} kB" for run in runs)] for state in runs[0]["bytes"]
    ]
    return table(["Memory per payment", *(QUEUES[run["queue"]] for run in runs)], body)
