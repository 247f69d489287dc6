"""Tests the Python worker against a ledger service that times out."""

import importlib.util
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest

from conftest import ROOT


class LateOnce(BaseHTTPRequestHandler):
    """Delays the first response until `go_on` is set. Responds to later requests immediately."""

    asked = 0
    go_on = threading.Event()

    def do_POST(self):
        type(self).asked += 1
        if self.asked == 1:
            self.go_on.wait(30)
        self.send_response(200)
        self.send_header("Content-Length", "6")
        self.end_headers()
        self.wfile.write(b"open 1")

    def log_message(self, *_):
        pass


@pytest.fixture
def ledger(monkeypatch):
    server = ThreadingHTTPServer(("127.0.0.1", 0), LateOnce)
    threading.Thread(target=server.serve_forever).start()
    settings = {"WORKER": "w", "LOCKS": "on", "TTL_MS": "1000", "STREAM": "s"}
    settings["LEDGER"] = f"127.0.0.1:{server.server_port}"
    for name, value in settings.items():
        monkeypatch.setenv(f"PAYMENTS_{name}", value)
    spec = importlib.util.spec_from_file_location("worker", ROOT / "examples/payments/python/worker.py")
    worker = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(worker)
    yield worker.Ledger()
    LateOnce.go_on.set()
    server.shutdown()
    server.server_close()


def test_ledger_client_recovers_after_a_timeout(ledger):
    ledger._connection.timeout = 0.2
    with pytest.raises(TimeoutError):
        ledger.begin("a", 1)
    assert ledger.begin("b", 1) == ("open", 1)
