"""Writes the programs of a run: an example project with shortened times and injected faults."""

from __future__ import annotations

import json
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

from loads import JOB_ATTEMPTS, KILL_POINTS, OTHER_SECONDS
from task_pages import SUFFIXES

if TYPE_CHECKING:
    from loads import Load
    from payment_projects import Project

HERE = Path(__file__).resolve().parent
QUEUES = ["bullmq", "celery"]
#: The maximum TTL of a ticket in lifetimes, as with the defaults of 10 minutes and 24 hours.
GROWTH = 144


@dataclass(frozen=True)
class Packages:
    """The builds of Quorlock to run. Default: the builds in this checkout."""

    python: Path | None = None
    node: Path | None = None


def install(app: Project, load: Load, packages: Packages, *, is_plain: bool) -> None:
    """Writes the project's programs or the plain recipe."""
    replacements = (_for_celery if app.language == "python" else _for_bullmq)(load, is_plain=is_plain)
    files: dict[str, str] = {}
    if is_plain:
        files = {path.name: path.read_text() for path in HERE.glob(f"plain/*{SUFFIXES[app.language]}")}
    app.concurrency = load.size.concurrency
    write(app, packages, files, replacements, "billing_faults")
    settings = {
        "job_seconds": load.size.job_seconds,
        "concurrency": load.size.concurrency,
        "ticket_ttl": load.ticket_ttl,
        "poll_seconds": load.poll_seconds,
        "stalled_after": load.stalled_after,
        "stalled_interval": load.stalled_interval,
        "work_seconds": load.work_seconds,
        "crashing": load.crashing,
        "others": load.others,
        "other_seconds": OTHER_SECONDS,
        "failing": sorted(load.failing),
        "kills": kills(load, is_plain=is_plain),
    }
    (app.directory / "settings.json").write_text(json.dumps(settings))


def kills(load: Load, *, is_plain: bool) -> dict[str, int]:
    """Returns the payment for each kill point. Plain schedulers are not killed."""
    spared = KILL_POINTS[:2] if is_plain else ()
    return {point: payment for point, payment in load.kills.items() if point not in spared}


def write(
    app: Project,
    packages: Packages,
    files: dict[str, str],
    replacements: dict[str, str],
    faults: str,
) -> None:
    """Writes the project and `files`, which import the module `faults`."""
    if packages.python:
        app.environment["PYTHONPATH"] = str(packages.python.resolve())
    if packages.node:
        app.packages["quorlock"] = packages.node.resolve()
    app.write(replacements, files, HERE / faults)


def _for_celery(load: Load, *, is_plain: bool) -> dict[str, str]:
    ttl = f"{load.scheduler_ttl} if faults.IS_SCHEDULER else {load.worker_ttl}"
    options = f"ttl={ttl}, node_timeout={ttl}, ticket_ttl_max={_ticket_ttl_max(load)}"
    retries = f"max_retries={JOB_ATTEMPTS - 1}"
    backoff = f"retry_backoff={load.retry_seconds}, retry_jitter={load.name != 'provider'}"
    shared = {
        "app = Celery(broker=BROKER_URL)": "app = Celery(broker=BROKER_URL)\nfaults.observe(app)",
        "def charge(payment: int": "@faults.observed\ndef charge(payment: int",
        "status = provider.charge(": "status = faults.call_provider(provider.charge, ",
    }
    if is_plain:
        return shared | {
            "@app.task ": f"@app.task(autoretry_for=(Exception,), {retries}, {backoff}) ",
            "time.sleep(5)": "time.sleep(faults.end_pass())",
            "REPUBLISH_SECONDS = 600": f"REPUBLISH_SECONDS = {load.ticket_ttl}",
        }
    return shared | {
        "Client(REDIS_URL)": f"Client(REDIS_URL, {options})",
        "else 5)": "else faults.end_pass())",
        "charge.lock_and_apply_many(": "faults.publish(charge.lock_and_apply_many, ",
        "max_retries=20": retries,
        "retry_backoff=10": backoff,
    }


def _for_bullmq(load: Load, *, is_plain: bool) -> dict[str, str]:
    ttl = f"faults.IS_SCHEDULER ? {_ms(load.scheduler_ttl)} : {_ms(load.worker_ttl)}"
    options = f"ttlMs: {ttl}, nodeTimeoutMs: {ttl}, ticketTtlMaxMs: {_ms(_ticket_ttl_max(load))}"
    shared = {
        "new Queue(": "new faults.Queue(",
        "new Worker(": "new faults.Worker(",
        "await callProvider(": "await faults.callProvider(callProvider, ",
        "sleep(5_000)": "sleep(await faults.endPass())",
        "attempts: 10": f"attempts: {JOB_ATTEMPTS}",
        "delay: 10_000": f"delay: {_ms(load.retry_seconds)}",
    }
    if is_plain:
        return shared | {"'payments', charge,": "'payments', faults.observed(charge),"}
    return shared | {
        "Client(REDIS_URL)": f"Client(REDIS_URL, {{ {options} }})",
        "(client, charge, ": "(client, faults.observed(charge), ",
        "await addLockedBulk(": "await faults.publish(addLockedBulk, ",
    }


def _ticket_ttl_max(load: Load) -> float:
    return min(GROWTH * load.lifetime, 24 * 3600)


def _ms(seconds: float) -> int:
    return round(seconds * 1000)
