"""The loads that measure memory and CPU time. Each prints and returns its figures."""

from __future__ import annotations

from typing import TYPE_CHECKING

import oracles
from bench_tools import idle
from loads import KILL_POINTS, PAGE_ROWS
from report import Report, print_table
from run import StalledError
from stand_in import store_charges
from volume_run import Volume, prepared

if TYPE_CHECKING:
    from collections.abc import Iterator

    from volume_run import Setup, VolumeRun

#: The default numbers of payments.
LARGE = {"bullmq": 1_000_000, "celery": 50_000}
MEMORY = 2_000
#: The number of failing payments in `large`. A smaller run has proportionally fewer.
FAILING = 2_000
LARGE_COLUMNS = ("Failing", "Seconds", "Per second", "Jobs per row", "Scheduler's MB", "Redis's MB")
SCHEDULER_BYTES_MAX = 200e6
JOBS_PER_ROW_MAX = 1.05
DAY_SECONDS = 24 * 3600
LATE_RETRIES = {
    "bullmq": {"delay: 10_000": "delay: 600_000"},
    "celery": {"retry_backoff=10": "retry_backoff=600, retry_jitter=False"},
}


def run(name: str, setup: Setup) -> Report:
    """Runs the load `name`."""
    try:
        report = LOADS[name](setup)
    except StalledError as error:
        report = Report([], [str(error)])
    return Report(
        report.entries,
        [f"{setup.queue}-{name}: {violation}" for violation in report.violations],
        [f"{setup.queue}-{name}: {target}" for target in report.missed_targets],
    )


def _large(setup: Setup) -> Report:
    """Pays a large backlog behind failing payments, while schedulers and workers are killed."""
    payments = setup.payments or LARGE[setup.queue]
    failing = min(FAILING, FAILING * payments // LARGE[setup.queue])
    kills = {point: payments * index // 7 for index, point in enumerate(KILL_POINTS, 1)}
    volume = Volume("large", payments, failing, kills)
    with prepared(setup, volume) as run:
        idle.wait_for_idle_cores()
        seconds, cpu = run.pay(replicas=2)
        peak, jobs = run.scheduler_peak(), run.published() / volume.payable
        redis_peak = run.server.info("memory")["used_memory_peak"]
        violations = [*_recorded_once(run), *_check_alarms_and_kills(run)]
    figures = {
        "failing": failing,
        "seconds": round(seconds, 1),
        "per_second": round(volume.payable / seconds, 1),
        "jobs_per_row": round(jobs, 3),
        "scheduler_mb": round(peak / 1e6),
        "redis_mb": round(redis_peak / 1e6),
    }
    _print_table(setup, payments, dict(zip(LARGE_COLUMNS, figures.values(), strict=True)))
    roles = ", ".join(f"{role} {seconds * 1000:.2f}" for role, seconds in cpu.items())
    print(f"CPU ms per payment: {roles}", flush=True)
    entry = {"queue": setup.queue, "payments": payments, **figures}
    return Report([entry], violations, list(_missed_targets(peak, jobs)))


def _missed_targets(scheduler_peak: int, jobs_per_row: float) -> Iterator[str]:
    if scheduler_peak >= SCHEDULER_BYTES_MAX:
        yield f"a scheduler used {scheduler_peak / 1e6:.0f} MB"
    if jobs_per_row > JOBS_PER_ROW_MAX:
        yield f"the schedulers published {jobs_per_row:.3f} jobs per payable row"


def _check_alarms_and_kills(run: VolumeRun) -> Iterator[str]:
    yield from list(oracles.no_false_alarm((run.app.directory / "output").read_text()))[:3]
    for point in run.volume.kills:
        if not (run.app.directory / point).exists():
            yield f"no process was killed at {point}"


def _memory(setup: Setup) -> Report:
    """Measures the server's memory per queued, retrying and completed payment."""
    payments = setup.payments or MEMORY
    sizes: dict[str, int] = {}
    changes = {f"PAGE = {PAGE_ROWS}": f"PAGE = {payments}"} | LATE_RETRIES[setup.queue]
    with prepared(setup, Volume("queued", payments, changes=changes)) as run:
        run.app.serve("scheduler")
        run.wait("payments are queued", run.queued, payments)
        sizes["Queued"], _ = _stored_bytes(run, "bull:payments:events")
    with prepared(setup, Volume("retrying", payments, failing=payments, changes=changes)) as run:
        run.app.serve("scheduler", "worker")
        run.wait("payments wait for a retry", run.retrying, payments)
        sizes["Waiting for a retry"], _ = _stored_bytes(run, "bull:payments:events")
    with prepared(setup, Volume("completed", payments)) as run:
        run.pay(replicas=1)
        sizes["Completed"], sizes["Completed, a day later"] = _stored_bytes(run, "bull:*")
        violations = list(_recorded_once(run))
    each = {state: round(size / payments) for state, size in sizes.items()}
    _print_table(setup, payments, {f"{state} (B)": size for state, size in each.items()})
    return Report([{"queue": setup.queue, "payments": payments, "bytes": each}], violations)


def _stored_bytes(run: VolumeRun, bounded: str) -> tuple[int, int]:
    """Stops the programs. Returns the memory of all keys, and of the keys that outlast a day.

    Omits the fencing counters and the keys that match `bounded`, because their size has a fixed limit.
    """
    server = run.server
    run.app.close()
    run.app.services.clear()
    run.wait("clients remain", lambda: server.info()["connected_clients"] == 1, 1)
    server.config_set("lazyfree-lazy-user-del", "no", "latency-tracking", "no")
    server.delete("quorlock:fence", *server.keys(bounded))
    expiring = [key for key in server.scan_iter(count=100) if 0 <= server.ttl(key) < DAY_SECONDS]
    now = run.used_memory()
    for key in expiring:
        server.delete(key)
    later = run.used_memory()
    server.execute_command("FLUSHALL", "SYNC")
    empty = run.used_memory()
    return now - empty, later - empty


def _recorded_once(run: VolumeRun) -> Iterator[str]:
    """Checks in SQL that each payable row is charged and recorded once, and that no other row is."""
    store_charges(run.app, run.database)
    payable = f"SELECT id, amount FROM payments WHERE id > {run.volume.failing}"
    for rows in (
        "SELECT payment, amount FROM ledger",
        "SELECT split_part(idempotency_key, ':', 2)::int, amount FROM provider_charges",
        "SELECT id, amount FROM payments WHERE status = 'paid'",
    ):
        count = run.count(f"SELECT count(*) FROM ({rows}) AS found")
        missing = run.count(f"SELECT count(*) FROM ({payable} EXCEPT {rows}) AS missing")
        if missing or count != run.volume.payable:
            yield f"{rows} returns {count} rows, and lacks {missing} of {run.volume.payable} payments"


def _print_table(setup: Setup, payments: int, figures: dict[str, float]) -> None:
    cells = {column: f"{value:,}" for column, value in ({"Payments": payments} | figures).items()}
    print_table([{"Queue": setup.queue} | cells])


LOADS = {"large": _large, "memory": _memory}
