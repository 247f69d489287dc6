"""The launcher of the test servers."""

from __future__ import annotations

import re
import socket
from contextlib import closing

import pytest
import servers
from servers import VALKEY, Server, binary, free_port


@pytest.mark.parametrize("password", [None, "secret"])
def test_a_reply_from_another_server_is_not_a_successful_start(
    password: str | None, monkeypatch: pytest.MonkeyPatch
) -> None:
    with closing(Server(VALKEY, "--requirepass", password or "", password=password)) as other:
        ports = [other.port, free_port()]
        monkeypatch.setattr(servers, "free_port", iter(ports).__next__)
        with closing(Server()) as server:
            assert server.port == ports[1]


def test_a_restart_fails_if_another_server_has_the_port(monkeypatch: pytest.MonkeyPatch) -> None:
    with closing(Server()) as server:
        server.kill()
        monkeypatch.setattr(servers, "free_port", lambda: server.port)
        with closing(Server()), pytest.raises(RuntimeError, match="failed to start"):
            server.start()


def test_the_port_of_a_stopped_server_stays_reserved(monkeypatch: pytest.MonkeyPatch) -> None:
    with closing(Server()) as server:
        port = server.port
        server.kill()
        with socket.socket(type=socket.SOCK_DGRAM) as claim, pytest.raises(OSError, match="in use"):
            claim.bind(("127.0.0.1", port))
        monkeypatch.setattr(servers, "PORTS", [port])
        with pytest.raises(RuntimeError, match="no free port"):
            free_port()
        server.start()
        assert (server.port, server.command("PING")) == (port, b"+PONG")


def test_other_versions_are_rejected_in_the_short_form(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("QUORLOCK_LONG", raising=False)
    with pytest.raises(RuntimeError, match="QUORLOCK_LONG"):
        binary("Redis 6.2")


@pytest.mark.long("other server versions")
@pytest.mark.parametrize(("kind", "version"), [("Redis 6.2", rb"6\.2\."), ("Redis 8", rb"[7-9]\.")])
def test_other_versions_start(kind: str, version: bytes) -> None:
    with closing(Server(kind)) as server:
        assert re.search(b"redis_version:" + version, server.command("INFO", "server"))
