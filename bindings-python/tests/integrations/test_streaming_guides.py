"""Runs the streaming route of web-frameworks.md under Uvicorn, and disconnects from it over TCP."""

from __future__ import annotations

import contextlib
import json
import socket
import sys
from http.client import HTTPConnection
from typing import TYPE_CHECKING

import pytest
from pages import blocks
from polling import wait_until
from process_groups import process_group
from quorlock import Client
from servers import Servers

if TYPE_CHECKING:
    from collections.abc import Iterator
    from http.client import HTTPResponse

# A stream that ends, or a garbage collection, would release the lock even if a disconnect does not.
# So each stream is endless, unless the test has called `/finish`.
ENDLESS = """
import gc, threading

gc.disable()
finishing = threading.Event()

def range(_):
    finishing.clear()
    number = 0
    while not finishing.is_set():
        yield number
        number += 1

@app.get("/finish")
async def finish():
    finishing.set()
"""

MIDDLEWARE = """
@app.middleware("http")
async def pass_on(request, call_next):
    return await call_next(request)
"""


@pytest.fixture(scope="module")
def url() -> Iterator[str]:
    with Servers(1) as servers:
        yield servers.urls[0]


@pytest.fixture(scope="module")
def observer(url: str) -> Iterator[Client]:
    with Client(url, connect_timeout=30) as client:
        yield client


@pytest.fixture(scope="module", params=["", MIDDLEWARE], ids=["plain", "middleware"])
def port(
    request: pytest.FixtureRequest, url: str, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[int]:
    """Serves the guide's `main.py` with its streaming route, and returns the port."""
    found = [block.code for block in blocks("docs/guides/web-frameworks.md")]
    (main,) = [code for code in found if code.startswith("# main.py")]
    (route,) = [code for code in found if "StreamingResponse" in code]
    assert '"redis://127.0.0.1:6379"' in main
    # The lock must not expire while the test waits for its release.
    main = main.replace('"redis://127.0.0.1:6379"', f"{url!r}, ttl=300, connect_timeout=30")
    directory = tmp_path_factory.mktemp("app")
    (directory / "main.py").write_text(main + route + ENDLESS + request.param)
    with socket.create_server(("127.0.0.1", 0)) as listener:
        command = [sys.executable, "-m", "uvicorn", "main:app", "--fd", str(listener.fileno())]
        with process_group(command, cwd=directory, pass_fds=[listener.fileno()]):
            yield listener.getsockname()[1]


@contextlib.contextmanager
def get(port: int, path: str) -> Iterator[HTTPResponse]:
    """Sends a request, and closes its TCP connection at the end of the block."""
    with contextlib.closing(HTTPConnection("127.0.0.1", port, timeout=60)) as connection:
        connection.request("GET", path)
        with connection.getresponse() as response:
            yield response


def test_disconnect_releases_the_lock(port: int, observer: Client) -> None:
    mutex = observer.mutex(f"report-export:{port}")
    with get(port, f"/reports/{port}/export") as stream:
        assert stream.readline() == b"row 0\n"
        assert mutex.locked()
        with get(port, f"/reports/{port}/export") as second:
            assert second.status == 409
            assert json.load(second) == {"error": "resource is busy"}
        assert stream.readline() == b"row 1\n"
        assert mutex.locked()
    wait_until("the lock is released", lambda: not mutex.locked(), 30)


def test_end_of_the_stream_releases_the_lock(port: int, observer: Client) -> None:
    mutex = observer.mutex(f"report-export:1{port}")
    with get(port, f"/reports/1{port}/export") as stream:
        assert stream.readline() == b"row 0\n"
        with get(port, "/finish") as finish:
            assert finish.status == 200
        stream.read()
        wait_until("the lock is released", lambda: not mutex.locked(), 30)
