"""Counts the requests that a worker of examples/charge-once sends for one payment."""

from __future__ import annotations

import contextlib
import socket
import socketserver
import threading
from collections import Counter
from dataclasses import replace
from typing import TYPE_CHECKING

import pytest
import redis
from payment_projects import Installation, add_payments
from payment_shop import Provider, Shop
from processes import TIMEOUT
from servers import Servers

if TYPE_CHECKING:
    from collections.abc import Generator
    from pathlib import Path

    from databases import Database
    from servers import Server

COST = {
    # Adopt the ticket, release the lock with the completion record, and delete the ticket.
    "lock commands": 3,
    # start_attempt, BEGIN, the fence's four statements, record_result and COMMIT.
    "SQL round trips": 8,
    "new connections": 0,
}
#: The first payments open the connections and load the scripts.
WARM_UP, COUNTED = 4, 12
#: The scheduler exits after one pass. Long times prevent renewals and retries on a busy machine.
CHANGES = {
    "celery": {
        "time.sleep(0 if stopping.is_set() else 5)": "stopping.set()",
        "Client(REDIS_URL)": "Client(REDIS_URL, ttl=300, node_timeout=30)",
    },
    "bullmq": {
        "if (!isStopping) await sleep(5_000)": "isStopping = true",
        "Client(REDIS_URL)": "Client(REDIS_URL, { ttlMs: 300_000, nodeTimeoutMs: 30_000 })",
        "concurrency: 10": "concurrency: 1",
    },
}


class CountingRelay(socketserver.ThreadingTCPServer):
    """Forwards connections to PostgreSQL, and counts them and their round trips."""

    daemon_threads = True

    def __init__(self, database: Database) -> None:
        super().__init__(("127.0.0.1", 0), RelayedConnection)
        self.database = database
        self.url = replace(database, port=self.server_address[1]).url
        self.events: list[str] = []

    @contextlib.contextmanager
    def serving(self) -> Generator[None, None, None]:
        with self:
            threading.Thread(target=self.serve_forever, args=(0.05,), daemon=True).start()
            try:
                yield
            finally:
                self.shutdown()


class RelayedConnection(socketserver.BaseRequestHandler):
    """A round trip starts when the client sends data after it has received a reply."""

    server: CountingRelay

    def handle(self) -> None:
        self.server.events.append("new connections")
        self._has_reply = True
        address = (self.server.database.host, self.server.database.port)
        with socket.create_connection(address) as upstream, contextlib.suppress(OSError):
            threading.Thread(target=self._forward_replies, args=(upstream,), daemon=True).start()
            while data := self.request.recv(1 << 16):
                if self._has_reply:
                    self._has_reply = False
                    self.server.events.append("SQL round trips")
                upstream.sendall(data)
            upstream.shutdown(socket.SHUT_RDWR)

    def _forward_replies(self, upstream: socket.socket) -> None:
        with contextlib.suppress(OSError):
            while data := upstream.recv(1 << 16):
                self._has_reply = True
                self.request.sendall(data)


def between_marks(events: list[str]) -> list[str]:
    """Returns the events from the first counted charge to the last charge."""
    marks = [index for index, event in enumerate(events) if event == "ECHO charge"]
    assert len(marks) == WARM_UP + COUNTED + 1
    return [event for event in events[marks[WARM_UP] : marks[-1]] if event != "ECHO charge"]


@pytest.mark.parametrize("name", ["celery", "bullmq"])
def test_a_payment_has_a_fixed_number_of_requests(
    name: str, tmp_path: Path, server: Server, postgresql: Database
) -> None:
    payments, provider = WARM_UP + COUNTED + 1, Provider()
    with contextlib.ExitStack() as stack:
        (broker,) = stack.enter_context(Servers(1)).servers
        shop = Shop(Installation.in_clone(name), tmp_path, server, postgresql, provider)
        stack.callback(shop.close)
        shop.environment["BROKER_URL"], shop.concurrency = broker.url, 1
        shop.write(CHANGES[name])
        add_payments(shop.database, 1, payments)
        assert shop.start(shop.command("scheduler")).wait(TIMEOUT) == 0

        relay = CountingRelay(shop.database)
        stack.enter_context(relay.serving())
        shop.environment["DATABASE_URL"] = relay.url
        locks = stack.enter_context(redis.Redis.from_url(server.url, socket_timeout=TIMEOUT))
        monitor = stack.enter_context(locks.monitor())

        def mark(_key: str) -> None:
            relay.events.append("ECHO charge")
            server.command("ECHO", "charge")

        provider.on_call = mark
        shop.serve("worker")
        shop.wait_until("all payments are charged", lambda: len(provider.charges()) == payments)
        server.command("ECHO", "end")
        commands = []
        while (sent := monitor.next_command())["command"] != "ECHO end":
            if sent["client_type"] != "lua":
                commands.append(sent["command"])

    lock_commands = between_marks(commands)
    totals = Counter(between_marks(relay.events)) + Counter({"lock commands": len(lock_commands)})
    # Rounding ignores a command for which the worker does not wait, and which can pass the last mark.
    cost = {kind: round(totals[kind] / COUNTED) for kind in COST}
    assert cost == COST, [command[:90] for command in lock_commands[-8:]]
