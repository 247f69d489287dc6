"""Runs the examples of `cache-stampedes.md` while the lock server is down."""

from __future__ import annotations

import re
import subprocess
import sys

import pytest
from pages import ROOT, section_code
from servers import Servers

COMMANDS = {"Python": [sys.executable, "-c"], "Node.js": ["node", "--input-type=module", "-e"]}


@pytest.mark.parametrize("tab", COMMANDS)
def test_request_falls_back_without_waiting(tab: str) -> None:
    (code,) = section_code("docs/guides/cache-stampedes.md", "Compute an entry once", tab)
    # With a wait of one hour, the program finishes only if it does not wait.
    code, waits = re.subn(r"(wait=|waitMs: )10", r"\g<1>3600", code)
    assert waits == 1
    with Servers(1) as servers:
        servers.servers[0].kill()
        command = [*COMMANDS[tab], code.replace("redis://localhost", servers.urls[0])]
        assert subprocess.check_output(command, cwd=ROOT, text=True, timeout=30) == "<html>\n"
