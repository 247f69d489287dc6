"""The ``quorlock`` command, which comes with the package."""

from __future__ import annotations

import signal
import subprocess
import sys
import tomllib
from pathlib import Path
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from servers import Servers


def test_a_command_under_a_lock_has_our_streams_and_signals(five: Servers, name: str) -> None:
    # Python ignores SIGXFSZ and SIGPIPE, which the command must not inherit.
    script = 'read line; echo "$QUORLOCK_RESOURCE $line"; grep SigIgn /proc/self/status >&2; exit 3'
    nodes = ",".join(five.urls)
    done = subprocess.run(
        [sys.executable, "-m", "quorlock", "run", name, "--nodes", nodes, "--", "sh", "-c", script],
        input="typed\n",
        capture_output=True,
        text=True,
        timeout=60,
    )
    assert (done.returncode, done.stdout) == (3, f"{name} typed\n")
    # Whoever started the tests may have had others ignored.
    pythons = sum(1 << (number - 1) for number in (signal.SIGPIPE, signal.SIGXFSZ))
    assert int(done.stderr.split()[1], 16) & pythons == 0


def test_the_installed_script_imports_only_the_compiled_module(five: Servers, name: str) -> None:
    project = tomllib.loads((Path(__file__).parents[1] / "pyproject.toml").read_text())["project"]
    module, function = project["scripts"]["quorlock"].split(":")
    script = f"from {module} import {function}; {function}()"
    arguments = ["run", name, "--nodes", ",".join(five.urls), "--", "sh", "-c", "echo held; exit 3"]
    done = subprocess.run(
        [sys.executable, "-X", "importtime", "-c", script, *arguments],
        capture_output=True,
        text=True,
        timeout=60,
    )
    assert (done.returncode, done.stdout) == (3, "held\n")
    # A `.pth` file can import any module, so only the imports after `site` count.
    imported = [line.rpartition("|")[2].strip() for line in done.stderr.splitlines()]
    imported = imported[imported.index("site") + 1 :]
    own = {each for each in imported if each.partition(".")[0] == "quorlock"}
    assert own == {"quorlock._command", "quorlock._quorlock"}
    assert {"asyncio", "logging", "threading", "typing"}.isdisjoint(imported)
