"""Writes the programs of a run: an example project, or the plain recipe, with the same changes."""

from __future__ import annotations

import json
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

from loads import JOB_ATTEMPTS, OTHER_SECONDS
from task_pages import SUFFIXES, unpaged_scheduler

if TYPE_CHECKING:
    from databases import Database
    from loads import Load
    from payment_projects import Project

HERE = Path(__file__).resolve().parent
QUEUES = ["bullmq", "celery"]
#: The maximum TTL of a ticket in lifetimes, as with the defaults of 10 minutes and 24 hours.
GROWTH = 144
#: The scheduler of 1.2.0 gets the project's settings.
_UNPAGED = {
    "python": {
        "from tasks import DATABASE_URL, ": "from settings import DATABASE_URL\nfrom tasks import "
    },
    "js": {
        "const WEEK_MS": "const { BROKER_URL, REDIS_URL } = process.env\nconst WEEK_MS",
        "'redis://127.0.0.1:6379'": "REDIS_URL",
        "{ host: 'localhost', port: 6379 }": "{ url: BROKER_URL }",
    },
}


@dataclass(frozen=True)
class Packages:
    """The builds of Quorlock to run. Default: the builds in this checkout."""

    python: Path | None = None
    node: Path | None = None


def install(app: Project, load: Load, packages: Packages, *, is_plain: bool) -> None:
    """Writes the project's programs, or the plain recipe."""
    is_python = app.language == "python"
    replacements = _for_celery(load) if is_python else _for_bullmq(load)
    if is_plain:
        files = plain_files(app.language)
        if is_python:
            replacements["for job in due:"] = "for job in faults.batch(due):"
            replacements["REPUBLISH_SECONDS = 600"] = f"REPUBLISH_SECONDS = {load.lifetime}"
        else:
            replacements["'payments', charge,"] = "'payments', faults.observed(charge),"
    else:
        unpaged = unpaged_scheduler(app.language)
        for old, new in _UNPAGED[app.language].items():
            unpaged = unpaged.replace(old, new)
        files = {f"unpaged_scheduler{SUFFIXES[app.language]}": unpaged}
        replacements |= _for_locked_celery(load) if is_python else _for_locked_bullmq(load)
    app.concurrency = load.size.concurrency
    write(app, packages, files, replacements, "billing_faults")
    settings = {
        "job_seconds": load.size.job_seconds,
        "concurrency": load.size.concurrency,
        "ticket_ttl": load.ticket_ttl,
        "worker_ttl": load.worker_ttl,
        "others": load.others,
        "other_seconds": OTHER_SECONDS,
        "failing": sorted(load.failing),
        "kills": load.kills,
    }
    (app.directory / "settings.json").write_text(json.dumps(settings))


def plain_files(language: str) -> dict[str, str]:
    """Returns the files that the plain recipe has instead of the project's files."""
    return {path.name: path.read_text() for path in (HERE / "plain").glob(f"*{SUFFIXES[language]}")}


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


def create_payments(app: Project, postgresql: Database, count: int, *, is_plain: bool) -> Database:
    """Creates the example's tables with `count` unpaid payments, which are numbered from 1."""
    database = app.create_payments(postgresql, count)
    if is_plain and app.language == "python":
        database.query("ALTER TABLE payments ADD due TIMESTAMPTZ NOT NULL DEFAULT now()")
    return database


def _for_celery(load: Load) -> dict[str, str]:
    return {
        "app = Celery(broker=BROKER_URL)": "app = Celery(broker=BROKER_URL)\nfaults.observe(app)",
        "def charge(payment: int": "@faults.observed\ndef charge(payment: int",
        "status = provider.charge(": "status = faults.call_provider(provider.charge, ",
        "time.sleep(5)": f"time.sleep({load.poll_seconds})",
    }


def _for_locked_celery(load: Load) -> dict[str, str]:
    ttl = f"{load.scheduler_ttl} if faults.IS_SCHEDULER else {load.worker_ttl}"
    options = f"ttl={ttl}, node_timeout={ttl}, ticket_ttl_max={_ticket_ttl_max(load)}"
    has_jitter = load.name != "provider"
    return {
        "Client(REDIS_URL)": f"Client(REDIS_URL, {options})",
        "else 5)": f"else {load.poll_seconds})",
        "charge.lock_and_apply_many(": "faults.publish(charge.lock_and_apply_many, ",
        "max_retries=20": f"max_retries={JOB_ATTEMPTS - 1}",
        "retry_backoff=10": f"retry_backoff={load.retry_seconds}, retry_jitter={has_jitter}",
    }


def _for_bullmq(load: Load) -> dict[str, str]:
    return {
        "new Queue(": "new faults.Queue(",
        "new Worker(": "new faults.Worker(",
        "await callProvider(": "await faults.callProvider(callProvider, ",
        "sleep(5_000)": f"sleep({_ms(load.poll_seconds)})",
        "attempts: 10": f"attempts: {JOB_ATTEMPTS}",
        "delay: 10_000": f"delay: {_ms(load.retry_seconds)}",
    }


def _for_locked_bullmq(load: Load) -> dict[str, str]:
    ttl = f"faults.IS_SCHEDULER ? {_ms(load.scheduler_ttl)} : {_ms(load.worker_ttl)}"
    options = f"ttlMs: {ttl}, nodeTimeoutMs: {ttl}, ticketTtlMaxMs: {_ms(_ticket_ttl_max(load))}"
    return {
        "Client(REDIS_URL)": f"Client(REDIS_URL, {{ {options} }})",
        "(client, charge)": "(client, faults.observed(charge))",
        "await addLockedBulk(": "await faults.publish(addLockedBulk, ",
    }


def _ticket_ttl_max(load: Load) -> float:
    return min(GROWTH * load.lifetime, 24 * 3600)


def _ms(seconds: float) -> int:
    return round(seconds * 1000)
