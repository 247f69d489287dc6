"""Runs the cross-language programs of `other-queues.md` against the BullMQ and Celery adapters."""

from __future__ import annotations

import contextlib
import os
import subprocess
import sys
from typing import TYPE_CHECKING

import pytest
from pages import ROOT, blocks, queue_recipe
from polling import wait_until
from quorlock import Client
from servers import Servers

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

PAGE = "docs/guides/other-queues.md"
#: `make test-long` installs the packages of requirements.txt here.
PYTHON_BULLMQ = ROOT / "target/python-bullmq"
BULLMQ_SETUP = """
import { Queue, Worker } from 'bullmq'
import { Client } from 'quorlock'
import { addLocked, lockedProcessor } from 'quorlock/bullmq'
const client = new Client('redis://127.0.0.1:6379')
const connection = { host: '127.0.0.1', port: 6379 }
"""
#: The adapters' side of each queue. The page has the other side.
ADAPTERS = {
    "add-locked.mjs": BULLMQ_SETUP
    + """
const queue = new Queue('payments', { connection })
await addLocked(queue, client.once('settle-order:45', 60_000), 'charge', { id: '45' })
await Promise.all([queue.close(), client.close()])
""",
    "locked-processor.mjs": BULLMQ_SETUP
    + """
const charge = async (job) => console.log(`charging order ${job.data.id}`)
new Worker('payments', lockedProcessor(client, charge), { connection })
""",
    "lock_and_apply.py": """
from tasks import charge, client
charge.lock_and_apply(client.once("settle-invoice:46", retention=60), args=(46,))
""",
    "celery_worker.py": """
from tasks import app
app.worker_main(["worker", "--pool=solo", "--without-mingle", "--without-gossip"])
""",
}
#: Prints each call, and fails the first call.
FLAKY_PROVIDER = """
errors = [TimeoutError("the provider did not respond")]
def call_provider(line):
    print(line)
    if errors:
        raise errors.pop()
"""


def write_programs(directory: Path, port: int) -> None:
    ours = [block for block in blocks(PAGE) if block.test == "tests/docs/test_mixed_languages.py"]
    named = [*ours, blocks("docs/guides/celery.md")[0]]
    programs = {block.code.split()[1]: block.code for block in named}
    programs |= {name: queue_recipe(name) for name in ("celery-publisher.mjs", "celery-worker.mjs")}
    for name, code in {**programs, **ADAPTERS}.items():
        (directory / name).write_text(code.replace("6379", str(port)))
    (directory / "node_modules").symlink_to(ROOT / "node_modules")


@contextlib.contextmanager
def running(program: Path, log: Path) -> Iterator[subprocess.Popen[bytes]]:
    command = [sys.executable, "-u"] if program.suffix == ".py" else ["node"]
    env = {**os.environ, "PYTHONPATH": str(PYTHON_BULLMQ)} if program.match("bullmq_*.py") else None
    with (
        log.open("ab") as output,
        subprocess.Popen(
            [*command, program.name], cwd=program.parent, env=env, stdout=output, stderr=output
        ) as process,
    ):
        try:
            yield process
        finally:
            process.kill()


@pytest.mark.long("starts two programs for each case")
@pytest.mark.parametrize(
    ("publisher", "worker", "bill"),
    [
        ("bullmq_publisher.py", "locked-processor.mjs", "order:45"),
        ("add-locked.mjs", "bullmq_worker.py", "order:45"),
        ("celery-publisher.mjs", "celery_worker.py", "invoice:46"),
        ("lock_and_apply.py", "celery-worker.mjs", "invoice:46"),
    ],
)
def test_job_runs_and_is_recorded(publisher: str, worker: str, bill: str, tmp_path: Path) -> None:
    log = tmp_path / "output.log"
    with Servers(1) as servers, Client(servers.urls) as client:
        write_programs(tmp_path, servers.servers[0].port)
        for _ in range(2):
            with running(tmp_path / publisher, log) as process:
                assert process.wait(60) == 0, log.read_text()
        with running(tmp_path / worker, log):
            is_done = client.once(f"settle-{bill}", retention=60).is_done
            wait_until(f"the job is done (see {log})", is_done, within=60)
    assert log.read_text().count(f"charging {bill.replace(':', ' ')}") == 1, log.read_text()
    is_from_page = "publisher" in publisher
    assert log.read_text().count("is already queued") == is_from_page, log.read_text()


@pytest.mark.long("starts two programs")
def test_celery_worker_sets_aside_the_task_of_another_page(tmp_path: Path) -> None:
    log = tmp_path / "output.log"
    with Servers(1) as servers, Client(servers.urls) as client:
        server = servers.servers[0]
        write_programs(tmp_path, server.port)
        debit = blocks("docs/guides/job-queues.md")[0].code
        (tmp_path / "debit.py").write_text(debit.replace("6379", str(server.port)))
        for program in ("debit.py", "celery-worker.mjs"):
            with running(tmp_path / program, log) as process:
                assert process.wait(60) == 0, log.read_text()
        assert not client.once("debit:42", retention=60).is_done()
        assert server.command("LLEN", "celery:dead-letter") == b":1"
        assert server.command("LLEN", "celery:running:worker-1") == b":0"


@pytest.mark.long("starts two programs, and waits for a retry")
def test_python_bullmq_job_is_retried_after_a_provider_error(tmp_path: Path) -> None:
    log, worker = tmp_path / "output.log", tmp_path / "bullmq_worker.py"
    with Servers(1) as servers, Client(servers.urls) as client:
        write_programs(tmp_path, servers.servers[0].port)
        worker.write_text(FLAKY_PROVIDER + worker.read_text().replace("print(", "call_provider("))
        with running(tmp_path / "bullmq_publisher.py", log) as process:
            assert process.wait(60) == 0, log.read_text()
        with running(worker, log):
            is_done = client.once("settle-order:45", retention=60).is_done
            wait_until(f"the job is done (see {log})", is_done, within=60)
    assert log.read_text().count("charging order 45") == 2, log.read_text()
