"""Runs the recipes of other-queues.md with a killed publisher, a killed worker and a backlog.

The first publisher is killed, and its jobs wait until their tickets have expired. The second publisher
therefore sends copies. The worker is killed when it starts the last invoice, which has no copy.
"""

from __future__ import annotations

import contextlib
import json
import shutil
import signal
import subprocess
import sys
from typing import TYPE_CHECKING

import pytest
from node_guides import SOURCES, block
from pages import queue_recipe
from polling import wait_until
from processes import HERE, ROOT, TIMEOUT
from quorlock import Client
from servers import Server, free_port, is_listening
from task_pages import PageApplication
from test_rabbitmq import rabbitmq

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

__all__ = ["rabbitmq"]

PAGE = "other-queues.md"
INVOICES = ["1", "2", "3", "4", "5", "6"]
NESTJS_RECIPES = ["bull", "rabbitmq"]

# One job runs at a time, so the kill cannot fall between another job's charge and its record.
REPLACEMENTS = {
    "['redis://127.0.0.1:6379']": "[process.env.NODE!], ttlMs: 2_000",
    "url: 'redis://127.0.0.1:6379'": (
        "url: process.env.NODE, settings: { lockDuration: 2_000, stalledInterval: 500 }"
    ),
    "backoff: 5_000": "backoff: 500",
    "'amqp://localhost'": "process.env.BROKER!",
    "prefetchCount: 10": "prefetchCount: 1",
}

BILLING_TS = """
import { appendFileSync, existsSync, writeFileSync } from 'node:fs'

export function charge(invoice: number): void {
  if (invoice === 6 && !existsSync('killed')) {
    writeFileSync('killed', '')
    process.kill(process.pid, 'SIGKILL')
  }
  appendFileSync('charges', `${invoice}\\n`)
}
"""

BILLING_PY = """
import os, pathlib, signal

def charge(invoice):
    if invoice == 6 and not os.path.exists("killed"):
        pathlib.Path("killed").touch()
        os.kill(os.getpid(), signal.SIGKILL)
    with open("charges", "a") as charges:
        print(invoice, file=charges)
"""


@pytest.fixture(scope="module")
def programs(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Type-checks and compiles the NestJS recipes. Returns their parent directory."""
    directory = tmp_path_factory.mktemp("other-queues")
    root = directory / "programs"
    for recipe in NESTJS_RECIPES:
        (root / recipe).mkdir(parents=True)
        (root / recipe / "billing.ts").write_text(BILLING_TS)
        for name in ("publisher.ts", "worker.ts"):
            code = queue_recipe(f"{recipe}-{name}")
            for old, new in REPLACEMENTS.items():
                code = code.replace(old, new)
            assert "127.0.0.1" not in code
            assert "localhost" not in code
            (root / recipe / name).write_text(code)
    (directory / "node_modules").symlink_to(ROOT / "node_modules")
    (root / "node_modules").symlink_to(SOURCES / "node_modules")
    shutil.copy(SOURCES / "tsconfig.json", root)
    subprocess.run([ROOT / "node_modules/.bin/tsc"], cwd=root, check=True)
    return root


@contextlib.contextmanager
def application(directory: Path, **environment: str) -> Iterator[PageApplication]:
    (directory / "charges").touch()
    with contextlib.closing(PageApplication("js", directory)) as app:
        app.environment.update(environment)
        yield app


def start_publisher(app: PageApplication, recipe: str, mode: str) -> subprocess.Popen[bytes]:
    return app.start(["node", str(HERE / "other_queues_publisher.mjs"), recipe, mode])


def leave_expired_backlog(app: PageApplication, recipe: str, server: Server) -> None:
    assert start_publisher(app, recipe, "crash").wait(TIMEOUT) == -signal.SIGKILL
    with Client(server.url, node_timeout=5) as client:
        wait_until("all tickets expire", lambda: not list(client.locks()), TIMEOUT)


def finish_after_kill(
    app: PageApplication, worker: subprocess.Popen[bytes], command: list[str]
) -> None:
    assert worker.wait(TIMEOUT) == -signal.SIGKILL
    app.start(command)
    charges = app.directory / "charges"
    wait_until(
        "all invoices are paid", lambda: set(charges.read_text().split()) >= {*INVOICES}, TIMEOUT
    )
    assert sorted(charges.read_text().split()) == INVOICES


@pytest.mark.parametrize("recipe", NESTJS_RECIPES)
def test_a_nestjs_recipe_charges_each_invoice_once(
    recipe: str, programs: Path, server: Server, request: pytest.FixtureRequest
) -> None:
    broker = request.getfixturevalue("rabbitmq") if recipe == "rabbitmq" else ""
    # The repository's @nestjs/core must find @nestjs/microservices, which only these tests install.
    hook = f"--import={(SOURCES / 'microservices.mjs').as_uri()}"
    with application(programs / recipe, NODE=server.url, BROKER=broker, NODE_OPTIONS=hook) as app:
        leave_expired_backlog(app, recipe, server)
        # No publisher runs after this pass, so only a redelivery can pay the killed worker's invoice.
        assert start_publisher(app, recipe, "pass").wait(TIMEOUT) == 0
        command = ["node", "worker.js"]
        finish_after_kill(app, app.start(command), command)


def test_the_http_recipe_charges_each_invoice_once(tmp_path: Path, server: Server) -> None:
    port, node = free_port(), json.dumps(server.url)
    publisher = queue_recipe("http-publisher.mjs").replace(":8000/", f":{port}/")
    publisher = publisher.replace("'redis://127.0.0.1:6379'", f"{node}, {{ ttlMs: 2_000 }}")
    service = block(PAGE, "python", "Flask").replace('"redis://127.0.0.1:6379"', f"{node}, ttl=2")
    assert f":{port}/" in publisher
    assert node in publisher
    assert node in service
    for name, code in {"publisher.mjs": publisher, "app.py": service, "billing.py": BILLING_PY}.items():
        (tmp_path / name).write_text(code)
    (tmp_path / "node_modules").symlink_to(ROOT / "node_modules")
    command = [sys.executable, "-m", "flask", "run", "--without-threads", f"--port={port}"]
    with application(tmp_path) as app:
        worker = app.start(command)
        wait_until("the service listens", lambda: is_listening(port), TIMEOUT)
        # The requests wait in the socket's backlog.
        worker.send_signal(signal.SIGSTOP)
        leave_expired_backlog(app, "http", server)
        start_publisher(app, "http", "repeat")
        with Client(server.url, node_timeout=5) as client:
            wait_until("the copies are sent", lambda: list(client.locks("settle-invoice:6")), TIMEOUT)
        worker.send_signal(signal.SIGCONT)
        finish_after_kill(app, worker, command)
