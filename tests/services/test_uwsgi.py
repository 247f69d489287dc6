"""Locks and metrics in the workers of a real uWSGI, which forks without Python's hooks."""

from __future__ import annotations

import contextlib
import os
import signal
from concurrent.futures import ThreadPoolExecutor
from http.client import HTTPConnection
from typing import TYPE_CHECKING

import pytest
from polling import wait_until
from processes import ROOT, TIMEOUT, running
from prometheus_client.multiprocess import MultiProcessCollector
from servers import free_port

if TYPE_CHECKING:
    from pathlib import Path

    from servers import Server

UWSGI_PACKAGE = ROOT / "target/uwsgi"
UWSGI = UWSGI_PACKAGE / "bin/uwsgi"
WORKERS = 2


def request(port: int) -> tuple[int, int]:
    """Returns the worker's process ID and the new count."""
    with contextlib.closing(HTTPConnection("127.0.0.1", port, timeout=TIMEOUT)) as connection:
        connection.request("GET", "/")
        pid, count = connection.getresponse().read().split()
    return int(pid), int(count)


def acquisitions(directory: Path) -> float:
    """Returns the number of acquisitions that all processes have exported."""
    metrics = MultiProcessCollector(None, str(directory)).collect()  # type: ignore[no-untyped-call]
    samples = [sample for metric in metrics for sample in metric.samples]
    return float(sum(each.value for each in samples if each.name == "quorlock_acquire_total"))


@pytest.mark.parametrize("options", ["", "--threads=2", "--lazy-apps"])
def test_workers_and_their_replacements_exclude_each_other(
    server: Server, tmp_path: Path, options: str
) -> None:
    if not UWSGI.exists():
        pytest.fail("uwsgi is not installed. Run `make install-services`.", pytrace=False)
    port = free_port()
    command = [str(UWSGI), "--master", f"--processes={WORKERS}", f"--http-socket=127.0.0.1:{port}"]
    command += ["--need-app", "--wsgi-file=uwsgi_app.py", *options.split()]
    (tmp_path / "counter").write_text("0")
    environment = {
        "COUNTER": str(tmp_path / "counter"),
        "NODE": server.url,
        "PROMETHEUS_MULTIPROC_DIR": str(tmp_path),
        "PYTHONPATH": f"{ROOT / 'bindings-python/python'}{os.pathsep}{UWSGI_PACKAGE}",
    }
    responses: list[tuple[int, int]] = []

    def serving() -> set[int]:
        responses.extend(pool.map(request, [port] * 6))
        return {pid for pid, _ in responses}

    with ThreadPoolExecutor(6) as pool, running(command, environment, port):
        wait_until("all workers serve requests", lambda: len(serving()) == WORKERS, TIMEOUT)
        for pid in serving():
            os.kill(pid, signal.SIGKILL)
        wait_until("the new workers serve requests", lambda: len(serving()) == 2 * WORKERS, TIMEOUT)
        exported = acquisitions(tmp_path)
        wait_until(
            "more acquisitions are exported",
            lambda: serving() and acquisitions(tmp_path) > exported,
            TIMEOUT,
        )
    assert sorted(count for _, count in responses) == list(range(1, len(responses) + 1))
