"""Measures payments per second with the example's real intervals. The contenders take turns."""

from __future__ import annotations

import contextlib
import platform
import subprocess
import time
from dataclasses import replace
from statistics import median
from typing import TYPE_CHECKING, Any

import bench_tools
from contender import LOGS, PLAIN, Contender
from databases import running_postgresql
from durable_postgresql import running_durable_postgresql
from relay import Relay
from report import Report, print_table
from servers import Servers
from speed_round import Rounds

if TYPE_CHECKING:
    from programs import Packages
    from speed_rows import Row

ROUNDS_MIN = 7
#: The size of the warm-up in rounds. Node.js needs longer, because it compiles frequently used code.
WARM_UP_ROUNDS = {"bullmq": 2, "celery": 1}


def measure(row: Row, packages: Packages, rounds: int | None) -> Report:
    """Runs and prints one row. Without `rounds`, the row runs as many rounds as fit into its time."""
    bench_tools.idle.wait_for_idle_cores()
    ends_at = time.monotonic() + row.seconds
    with contextlib.ExitStack() as stack:
        contenders, round_trip_ms = _start(row, packages, stack)
        order = list(contenders.values())
        for contender in order * WARM_UP_ROUNDS[row.queue]:
            contender.run(row.payments, is_warm_up=True)
        count, has_time = 0, True
        while count < (rounds or ROUNDS_MIN) or (has_time and rounds is None):
            began = time.monotonic()
            for contender in order:
                contender.run(row.payments)
            order.reverse()
            count, has_time = count + 1, 2 * time.monotonic() - began < ends_at
    entry = {
        "title": row.title,
        "id": row.id,
        "queue": row.queue,
        "runtime": _runtime(row.queue),
        "provider_ms": row.provider_ms,
        "slots": row.slots,
        "round_trip_ms": row.round_trip_ms,
        "is_durable": row.is_durable,
        "contenders": {name: _summarize(each, contenders[PLAIN]) for name, each in contenders.items()},
    }
    latency = f", measured round trip {round_trip_ms:.2f} ms" if row.round_trip_ms else ""
    print(f"\n{row.queue}: {row.title} ({entry['runtime']}, {count} rounds of {row.payments}{latency})")
    _print_contenders(entry["contenders"])
    return Report([entry], violations=[], missed_targets=_check_target(row, contenders))


def _start(
    row: Row, packages: Packages, stack: contextlib.ExitStack
) -> tuple[dict[str, Rounds], float]:
    """Starts the servers and the contenders. Also returns the relay's round trip in milliseconds."""
    running = running_durable_postgresql if row.is_durable else running_postgresql
    postgresql = stack.enter_context(running(LOGS / f"{row.queue}-{row.id}"))
    servers = stack.enter_context(Servers(len(row.contenders))).servers
    relay, round_trip_ms = None, 0.0
    if row.round_trip_ms:
        ports = [*(server.port for server in servers), postgresql.port]
        relay = stack.enter_context(contextlib.closing(Relay(ports)))
        round_trip_ms = relay.calibrate(row.round_trip_ms)
    contenders = {}
    for name, server in zip(row.contenders, servers, strict=True):
        app = Contender(name, row.queue, row.id, postgresql, server)
        if relay:
            app.environment["REDIS_URL"] = f"redis://127.0.0.1:{relay.ports[server.port]}"
            database = replace(app.database, port=relay.ports[postgresql.port])
            app.environment["DATABASE_URL"] = database.url
        contenders[name] = Rounds(app, row, packages, stack)
    return contenders, round_trip_ms


def _ratio(contender: Rounds, control: Rounds) -> Any:
    pairs = zip(contender.rates, control.rates, strict=True)
    return bench_tools.results.Ratio.of([rate / control_rate for rate, control_rate in pairs])


def _summarize(contender: Rounds, plain: Rounds) -> dict[str, Any]:
    ratio = {key: round(value, 3) for key, value in _ratio(contender, plain)._asdict().items()}
    return {"value": round(median(contender.rates), 1), "ratio": ratio, "cpu_ms": contender.cpu_ms()}


def _print_contenders(contenders: Any) -> None:
    rows = []
    for name, each in contenders.items():
        ratio = "{median:.2f} ({low:.2f} to {high:.2f})".format(**each["ratio"])
        cpu = each["cpu_ms"] | {"total": sum(each["cpu_ms"].values())}
        cells = {"Contender": name, "Per second": f"{each['value']:,.1f}", "Ratio": ratio}
        rows.append(cells | {f"CPU ms, {role}": f"{ms:.2f}" for role, ms in cpu.items()})
    print_table(rows)


def _check_target(row: Row, contenders: dict[str, Rounds]) -> list[str]:
    """Prints the row's target, and returns a message if the median misses the target."""
    if row.target is None:
        return []
    name, control, least = row.target
    ratio = _ratio(contenders[name], contenders[control])
    verdict = f"{name} has {ratio.median:.3f} times the rate of {control}"
    verdict += f" ({ratio.low:.2f} to {ratio.high:.2f}), and the target is {least}"
    print(verdict, flush=True)
    return [f"{row.queue}-{row.id}: {verdict}"] if ratio.median < least else []


def _runtime(queue: str) -> str:
    if queue == "celery":
        return f"Python {platform.python_version()}"
    return f"Node.js {subprocess.check_output(['node', '--version'], text=True).strip().lstrip('v')}"
