"""Tests the Python ledger client against a ledger service that times out."""

import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest

from ledger_client import Ledger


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
    monkeypatch.setenv("PAYMENTS_LEDGER", f"127.0.0.1:{server.server_port}")
    yield Ledger()
    LateOnce.go_on.set()
    server.shutdown()
    server.server_close()


@pytest.mark.long("needs a response within 200 ms")
def test_ledger_client_recovers_after_a_timeout(ledger):
    ledger._connection.timeout = 0.2
    with pytest.raises(TimeoutError):
        ledger.begin("a", 1)
    assert ledger.begin("b", 1) == ("open", 1)
