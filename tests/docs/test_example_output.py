"""Checks what the examples that publish a job or run once print, in a first and in a second run."""

import re
import subprocess
import sys
import time

import pytest
from celery_examples import publish_twice_and_work
from pages import ROOT, blocks, pages, start_runner

pytestmark = pytest.mark.long("starts compilers and real workers")

HELD = "held held\nheld held held\n"
PUBLISHED = "published published\nheld held published\n"
CHARGED = "queued jobs: 1\ncharging invoice 42\n"
DUPLICATE = "already queued, running or paid\n"
ORDER = "charging order 42 with the idempotency key charge-order:42\n"
REPORT = "writing the report for TIME\n"
SKIPPED = "this firing has already run\n"
# The page, the language, a string in the block, and the output of both runs.
OUTPUTS = [
    (
        "README.md",
        "js",
        "addLocked(",
        "charging order 42 with key order-42\n",
        f"order 42 is {DUPLICATE}",
    ),
    ("docs/guides/tickets.md", "python", "consume(", CHARGED, "queued jobs: 0\n"),
    ("docs/guides/tickets.md", "js", "consume(", CHARGED, "queued jobs: 0\n"),
    ("docs/guides/tickets.md", "python", "publish_many(", PUBLISHED, HELD),
    ("docs/guides/tickets.md", "js", "publishMany(", PUBLISHED, HELD),
    ("docs/guides/schedules.md", "python", "due=planned", f"{REPORT}{SKIPPED}", SKIPPED * 2),
    (
        "docs/guides/bullmq.md",
        "ts",
        "// payments.ts",
        f"published\n{DUPLICATE}{ORDER}paid: true\n",
        f"{DUPLICATE}{DUPLICATE}paid: true\n",
    ),
]
# What the worker prints after two runs of the page's `tasks.py`.
WORK = {
    "README.md": ["charging payment 42 with key payment-42"],
    "bindings-python/README.md": ["charging invoice 42 with key invoice-42"],
    "docs/guides/job-queues.md": ["debiting 30 from account 7"],
}
PUBLISHING_TO_CELERY = [
    block
    for page in pages()
    for block in blocks(page)
    if not block.test
    and 'broker="redis' in block.code
    and re.search(r"\.(delay|apply_async|lock_and_apply\w*)\(", block.code)
]


@pytest.fixture
def runner():
    with start_runner() as runner:
        yield runner


def node_program(code, runner, directory):
    """Compiles a JavaScript or TypeScript block, and returns the command that runs it."""
    (directory / "node_modules").symlink_to(ROOT / "node_modules")
    (directory / "example.mts").write_text(code.replace("6379", runner.ports[3]))
    options = ["--noCheck", "--target", "es2022", "--module", "nodenext"]
    subprocess.run(["node_modules/.bin/tsc", "example.mts", *options], cwd=directory, check=True)
    return ["node", "example.mjs"]


@pytest.mark.parametrize("example", OUTPUTS, ids=lambda example: " ".join(example[:3]))
def test_a_second_run_repeats_no_work(example, runner, tmp_path):
    page, language, text, *expected = example
    (code,) = [block.code for block in blocks(page, language) if text in block.code]
    if language == "python":
        # Both runs need the same planned time, even if the hour changes between them.
        code = code.replace("datetime.now(", f"datetime.fromtimestamp({int(time.time())}, ")
        runner.write(code, tmp_path / "example.py")
        command = [sys.executable, "example.py"]
    else:
        command = node_program(code, runner, tmp_path)
    for output in expected:
        printed = subprocess.check_output(command, cwd=tmp_path, text=True, timeout=60)
        assert re.sub(r"\d{4}-.*", "TIME", printed) == output


@pytest.mark.parametrize("block", PUBLISHING_TO_CELERY, ids=str)
def test_a_real_worker_runs_the_published_tasks(block, runner, tmp_path):
    runner.write(block.code, tmp_path / "tasks.py")
    work = WORK[block.page]
    log = publish_twice_and_work(sys.executable, tmp_path, len(work))
    assert sorted(re.findall(r"WARNING/ForkPoolWorker-\d+\] (.+)", log)) == work


def test_every_page_with_expected_work_is_tested():
    assert {block.page for block in PUBLISHING_TO_CELERY} == set(WORK)
