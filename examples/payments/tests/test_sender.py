"""The sender retries a request until its payment is certainly scheduled."""

import threading
import time
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest

import sender
from conftest import DEMO
from orders import read


@pytest.mark.parametrize(
    ("statuses", "requests"),
    [([202], 1), ([200], 1), ([500, 202], 2), ([500, 200, 202], 3), ([500, 200, 200, 200], 4)],
)
def test_a_duplicate_response_after_an_error_is_not_final(monkeypatch, statuses, requests):
    monkeypatch.setattr(sender, "PAUSE_SECONDS", 0)
    monkeypatch.setattr(sender, "TRIES_MAX", 4)
    answered = []

    class Publisher(BaseHTTPRequestHandler):
        def do_POST(self):
            self.rfile.read(int(self.headers["Content-Length"]))
            answered.append(statuses[len(answered)])
            self.send_response_only(answered[-1])
            self.end_headers()

    with HTTPServer(("127.0.0.1", 0), Publisher) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        client = sender.Sender(
            read(DEMO.parent / "orders.jsonl")[:1], server.server_port, 1000, lambda _: None
        )
        client.start()
        deadline = time.monotonic() + 60
        while not client.is_done:
            assert time.monotonic() < deadline
            time.sleep(0.01)
        server.shutdown()
    assert (len(answered), client.sent) == (requests, 1)
