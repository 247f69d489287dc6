"""A server that restarts or rejects writes must not pass unnoticed, and its locks can be broken."""

from __future__ import annotations

import contextlib
import subprocess
import sys
import threading
from typing import TYPE_CHECKING, Any

import pytest
from polling import wait_until
from quorlock import Client, QuorlockError
from servers import Servers

if TYPE_CHECKING:
    from collections.abc import Callable

    from quorlock import Event, Lock
    from servers import Server

FAULTS = {"OOM": ("maxmemory", "1"), "NOREPLICAS": ("min-replicas-to-write", "1")}


def open_client(servers: Servers, warnings: list[Event], **options: Any) -> Client:
    def record(event: Event) -> None:
        if event.kind == "warned":
            warnings.append(event)

    client = Client(servers.urls, connect_timeout=30, on_event=record, **options)
    reconnect(client)
    return client


def named(warnings: list[Event], name: str) -> list[str]:
    return [event.cause for event in warnings if event.detail == name]


def reconnect(client: Client) -> None:
    wait_until("all nodes reply", lambda: all(node.server for node in client.health().nodes), 30)


def restart(server: Server, client: Client) -> None:
    server.kill()
    server.start()
    reconnect(client)


def wait_for_restarts(warnings: list[Event], count: int) -> None:
    wait_until("the warning", lambda: len(named(warnings, "server_restarted")) >= count, 30)


@pytest.mark.parametrize("guard", ["off", "on"])
def test_each_restart_warns_once_and_a_reconnect_does_not(
    guard: str, caplog: pytest.LogCaptureFixture
) -> None:
    warnings: list[Event] = []
    with Servers(1) as servers, open_client(servers, warnings, restart_guard=guard) as client:
        [server] = servers.servers
        for restarts in (1, 2):
            server.command("CLIENT", "KILL", "SKIPME", "yes")
            reconnect(client)
            restart(server, client)
            wait_for_restarts(warnings, restarts)
        server.command("CLIENT", "KILL", "SKIPME", "yes")
        reconnect(client)
    [first, _] = named(warnings, "server_restarted")
    assert "may have been lost" in first
    assert "appendfsync always" in first
    assert first in caplog.text


def test_three_servers_warn_when_the_others_are_no_majority() -> None:
    warnings: list[Event] = []
    with Servers(3) as servers, open_client(servers, warnings) as client:
        for server in servers.servers[:2]:
            restart(server, client)
        wait_for_restarts(warnings, 1)
        [warning] = named(warnings, "server_restarted")
        assert [str(server.port) in warning for server in servers.servers] == [True, True, False]


def elect(client: Client) -> None:
    with client.elect("waiting") as election:
        election.wait_until_leader(60)


def run_once(client: Client) -> None:
    guard = client.once("waiting", 60).begin(wait=60)
    assert guard is not None
    guard.release()


WAITS: dict[str, Callable[[Client], object]] = {
    "schedule": lambda client: client.schedule("waiting", window=60).run(lambda *_: None),
    "election": elect,
    "mutex": lambda client: client.mutex("waiting").acquire(wait=60).release(),
    "semaphore": lambda client: client.semaphore("waiting", 2).acquire(wait=60).release(),
    "once": run_once,
}


@pytest.mark.parametrize(
    ("wait", "reason", "size"),
    [
        *((wait, "OOM", 1) for wait in WAITS),
        *(("schedule", "NOREPLICAS", size) for size in (1, 3)),
        ("election", "OOM", 3),
    ],
)
def test_a_long_wait_warns_once_with_the_reason_of_the_server(
    wait: str, reason: str, size: int
) -> None:
    def run() -> None:
        with contextlib.suppress(QuorlockError):
            WAITS[wait](client)

    warnings: list[Event] = []
    waiting = threading.Thread(target=run)
    with Servers(size) as servers, open_client(servers, warnings) as client:
        client.mutex("start").acquire(wait=30).release()
        for server in servers.servers:
            server.command("CONFIG", "SET", *FAULTS[reason])
        waiting.start()
        try:
            wait_until("the warning", lambda: named(warnings, "refuses_writes"), 15)
        finally:
            for server in servers.servers:
                server.command("CONFIG", "SET", FAULTS[reason][0], "0")
            waiting.join()
    [warning] = named(warnings, "refuses_writes")
    assert reason in warning
    assert '"waiting"' in warning


def test_a_candidate_that_only_polls_logs_the_warning() -> None:
    program = """
import logging, sys, time, quorlock
handler = logging.Handler(logging.WARNING)
handler.emit = lambda record: lines.append(record.getMessage())
logging.getLogger("quorlock").addHandler(handler)
lines, deadline = [], time.monotonic() + 15
election = quorlock.Client(sys.argv[1]).elect("waiting")
while not election.is_leader and "OOM" not in str(lines) and time.monotonic() < deadline:
    time.sleep(0.05)
print(lines)
"""
    with Servers(1) as servers:
        servers.servers[0].command("CONFIG", "SET", *FAULTS["OOM"])
        # In this process, another test's callback has started the thread that logs events.
        assert b"rejects writes" in subprocess.check_output(
            [sys.executable, "-c", program, *servers.urls]
        )


LOCKS: dict[str, Callable[[Client], Lock]] = {
    "mutex": lambda client: client.mutex("stuck"),
    "multi": lambda client: client.multi(["stuck", "other"]),
    "semaphore": lambda client: client.semaphore("stuck", 2),
    "read": lambda client: client.rwlock("stuck").read(),
    "write": lambda client: client.rwlock("stuck").write(),
}


@pytest.mark.parametrize("kind", LOCKS)
@pytest.mark.parametrize("is_queued", [False, True])
def test_a_lock_on_a_full_server_is_broken_without_force(kind: str, is_queued: bool) -> None:
    with (
        Servers(1) as servers,
        open_client(servers, []) as holder,
        open_client(servers, []) as operator,
    ):
        guard = LOCKS[kind](holder).acquire(ttl=3, on_lost=lambda lost: lost.abandon())
        if is_queued:
            guard.detach(600)
            holder.inspect("stuck")
        servers.servers[0].command("CONFIG", "SET", "maxmemory", "1")
        assert operator.break_lock("stuck", reason="test", wait=30).outcome == "freed"
