"""The sender retries a request until its payment is certainly scheduled."""

import socket
import threading
import time
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest

import sender
from orders import Order


@pytest.mark.parametrize(
    ("statuses", "is_first_down"),
    [([202], False), ([500, 202], False), ([202], True)],
)
def test_a_request_is_retried_until_a_publisher_accepts_it(monkeypatch, statuses, is_first_down):
    monkeypatch.setattr(sender, "PAUSE_SECONDS", 0)
    monkeypatch.setattr(sender, "TRIES_MAX", 4)
    answered = []

    class Publisher(BaseHTTPRequestHandler):
        def do_POST(self):
            self.rfile.read(int(self.headers["Content-Length"]))
            answered.append(statuses[len(answered)])
            self.send_response_only(answered[-1])
            self.end_headers()

    with HTTPServer(("127.0.0.1", 0), Publisher) as server, socket.socket() as down:
        # A bound socket that does not listen refuses connections.
        down.bind(("127.0.0.1", 0))
        ports = [down.getsockname()[1], server.server_port]
        if not is_first_down:
            ports.reverse()
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        order = Order(1, 0, "ord-1", "cus-1", 100, "EUR", "web")
        client = sender.Sender([order], ports, 1000, lambda _: None)
        client.start()
        deadline = time.monotonic() + 60
        while not client.is_done:
            assert time.monotonic() < deadline
            time.sleep(0.01)
        server.shutdown()
    assert (answered, client.sent) == (statuses, 1)
