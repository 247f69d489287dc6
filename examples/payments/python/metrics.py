"""Serves a client's metrics to Prometheus."""

from __future__ import annotations

from prometheus_client import start_http_server
from quorlock import Client
from quorlock.prometheus import instrument

from events import emit


def serve_metrics(client: Client) -> None:
    """Serves the metrics on a free loopback port, and reports the port to the demo."""
    instrument(client)
    server, _ = start_http_server(0, addr="127.0.0.1")
    emit("metrics", port=server.server_port)
