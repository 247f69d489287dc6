"""Runs the examples of docs/operations/connecting.md and changing-servers.md that need a setup.

The cloud SDKs are replaced by stubs that return the password of a local server.
"""

from __future__ import annotations

import signal
import sys
import time
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any

import pytest
from pages import blocks
from polling import wait_until
from servers import Servers

if TYPE_CHECKING:
    from pathlib import Path

TOKEN = "access-token"


def run_block(page: str, containing: str) -> dict[str, Any]:
    """Runs the one block of the page that contains the string, and returns its variables."""
    (block,) = [block for block in blocks(f"docs/operations/{page}") if containing in block.code]
    variables: dict[str, Any] = {}
    exec(block.code, variables)
    return variables


def generate_iam_auth_token(*, replication_group_id: str, user_id: str, region: str) -> str:
    return TOKEN


class DefaultAzureCredential:
    """A stub of the class in `azure.identity`."""

    def get_token(self, scope: str) -> SimpleNamespace:
        return SimpleNamespace(token=TOKEN, expires_on=int(time.time()) + 3600)


@pytest.mark.parametrize("sdk", ["developer_toolkit_elasticache", "azure.identity"])
def test_cloud_token_authenticates(sdk: str, monkeypatch: pytest.MonkeyPatch) -> None:
    stub = SimpleNamespace(
        generate_iam_auth_token=generate_iam_auth_token, DefaultAzureCredential=DefaultAzureCredential
    )
    monkeypatch.setitem(sys.modules, sdk, stub)
    with Servers(1) as servers:
        (server,) = servers.servers
        assert server.command("ACL", "SETUSER", "app", "on", f">{TOKEN}", "~*", "&*", "+@all") == b"+OK"
        assert server.command("ACL", "SETUSER", "default", "off") == b"+OK"
        monkeypatch.setenv("QUORLOCK_NODES", server.url)
        monkeypatch.setenv("OBJECT_ID", "app")
        with run_block("connecting.md", sdk)["client"] as client, client.mutex("a") as guard:
            assert guard.is_held


def test_sighup_reloads_the_node_list(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level("INFO")
    monkeypatch.chdir(tmp_path)
    nodes_file = tmp_path / "nodes.txt"
    previous_handler = signal.getsignal(signal.SIGHUP)
    with Servers(4) as servers:
        nodes_file.write_text("\n".join(servers.urls))
        try:
            client = run_block("changing-servers.md", "SIGHUP")["client"]
            with client, client.mutex("a") as guard:
                nodes_file.write_text("\n".join(servers.urls[:3]))
                signal.raise_signal(signal.SIGHUP)
                wait_until(
                    "the client uses the new list", lambda: "now using the new list" in caplog.text
                )
                assert len(client.health().nodes) == 3
                assert guard.is_held
        finally:
            signal.signal(signal.SIGHUP, previous_handler)
