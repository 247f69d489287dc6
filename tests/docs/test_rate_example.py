"""Runs the job examples of limit-a-rate.md with real workers."""

import contextlib
import re
import subprocess
import sys
import threading
import time
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest
from pages import ROOT, blocks, section_code
from polling import wait_until
from process_groups import process_group
from quorlock import Client, LockContendedError
from servers import Servers

pytestmark = pytest.mark.long("starts real workers")

PAGE = "docs/tasks/limit-a-rate.md"
PROVIDER = "https://partner.example"
ORDERS = [*(("acme", order) for order in range(1, 13)), ("globex", 1)]
TIMEOUT = 60
CELERY = [
    sys.executable,
    "-m",
    "celery",
    "-A",
    "tasks",
    "worker",
    "--concurrency=2",
    "--without-mingle",
]
# The commands of the publisher and the worker.
COMMANDS = {
    "python": ([sys.executable, "publish.py"], CELERY),
    "js": (["node", "publish.mjs"], ["node", "worker.mjs"]),
}
# The page's tab, and the part of the first example that defines the job.
JOBS = {"python": ("Python", r"@app\.task.*"), "js": ("Node.js", r"async function.*(?=new Worker)")}
HOURLY = {"per=1)": "per=3600)", "perMs: 1_000": "perMs: 3_600_000"}


def write_example(language, directory, port, changes, variant):
    """Writes the first example's files. The block in the section `variant` replaces the job."""
    (directory / "node_modules").symlink_to(ROOT / "node_modules")
    worker, publisher = (block.code for block in blocks(PAGE, language)[:2])
    if variant is not None:
        tab, job = JOBS[language]
        (code,) = section_code(PAGE, variant, tab)
        worker, count = re.subn(job, lambda _: code, worker, flags=re.DOTALL)
        assert count == 1
    for code in (worker, publisher):
        changed = code.replace("6379", str(port))
        for old, new in changes.items():
            changed = changed.replace(old, new)
        assert PROVIDER not in changed
        (directory / code.split()[1]).write_text(changed)


@contextlib.contextmanager
def running(language, directory, changes, variant=None):
    """Publishes the example's jobs and starts its worker. Yields the server's URL."""
    publisher, worker = COMMANDS[language]
    with Servers(1) as servers, (directory / "worker.log").open("w") as output:
        write_example(language, directory, servers.servers[0].port, changes, variant)
        subprocess.run(publisher, cwd=directory, check=True, timeout=TIMEOUT)
        with process_group(worker, cwd=directory, stdout=output, stderr=output):
            yield servers.urls[0]


def sent_orders(directory, count):
    """Waits until the worker has sent `count` orders, and returns their tenants and numbers."""
    log = directory / "worker.log"

    def sent():
        found = re.findall(r"sending order (\d+) of (\w+)\n", log.read_text())
        return sorted((tenant, int(order)) for order, tenant in found)

    # The last job that was published belongs to globex.
    wait_until("the orders are sent", lambda: len(sent()) >= count and ("globex", 1) in sent(), TIMEOUT)
    assert not re.search("ERROR|Error", log.read_text()), log.read_text()
    return sent()


@pytest.mark.parametrize("language", COMMANDS)
def test_the_example_sends_each_order_once(language, tmp_path):
    with running(language, tmp_path, {}):
        assert sent_orders(tmp_path, len(ORDERS)) == ORDERS


@pytest.mark.parametrize("language", COMMANDS)
def test_a_tenant_at_its_limit_does_not_block_another_tenant(language, tmp_path):
    with running(language, tmp_path, HOURLY):
        assert [tenant for tenant, _ in sent_orders(tmp_path, 6)] == ["acme"] * 5 + ["globex"]


@pytest.mark.parametrize("language", COMMANDS)
def test_a_job_with_two_limits_counts_in_both(language, tmp_path):
    changes = {**HOURLY, "10_000": "3"}
    with running(language, tmp_path, changes, "Apply several limits") as url, Client(url) as client:
        assert [tenant for tenant, _ in sent_orders(tmp_path, 4)] == ["acme"] * 3 + ["globex"]
        # The three orders have also counted in the rate with the shorter period.
        client.rate("partner:acme", 4, per=3600).acquire(wait=0)
        with pytest.raises(LockContendedError):
            client.rate("partner:acme", 4, per=3600).acquire(wait=0)


@pytest.mark.parametrize("language", COMMANDS)
def test_an_order_that_gets_a_429_is_retried_after_the_pause(language, tmp_path):
    accepted, attempts, pause = [], [], 4

    class Provider(BaseHTTPRequestHandler):
        def do_POST(self):
            _, tenant, order = self.path.split("/")
            if order == "3":
                attempts.append(time.monotonic())
            is_rejected = order == "3" and len(attempts) == 1
            self.send_response(429 if is_rejected else 200)
            self.send_header("Retry-After", str(pause))
            self.end_headers()
            if not is_rejected:
                accepted.append((tenant, int(order)))

    (retries,) = re.findall(r"`(defaultJobOptions: .*?)`", (ROOT / PAGE).read_text())
    with HTTPServer(("127.0.0.1", 0), Provider) as provider:
        threading.Thread(target=provider.serve_forever, daemon=True).start()
        changes = {
            PROVIDER: f"http://127.0.0.1:{provider.server_port}",
            "new Queue('orders', {": f"new Queue('orders', {{ {retries},",
        }
        try:
            with running(language, tmp_path, changes, "Pause after a 429"):
                wait_until("the orders are accepted", lambda: len(accepted) >= len(ORDERS), TIMEOUT)
        finally:
            provider.shutdown()
    assert sorted(accepted) == ORDERS
    # The retry's own delay is one second.
    assert attempts[1] - attempts[0] >= pause
