"""Removes the variables that would point a test at a contributor's servers or change its settings.

Importing this module cleans the environment. `servers` imports it, and pytest loads it as a plugin.
tests/support/node/clean-environment.js does the same for Node.js.
"""

from __future__ import annotations

import json
import os
import re
from pathlib import Path

#: Set after cleaning. A child process keeps the variables that its test gave it.
MARKER = "QUORLOCK_TEST_ENVIRONMENT_IS_CLEAN"


def _clean() -> None:
    patterns = json.loads((Path(__file__).parents[1] / "environment.json").read_text())
    removed, kept = (re.compile("|".join(patterns[key]), re.IGNORECASE) for key in ("removed", "kept"))
    for name in list(os.environ):
        if removed.fullmatch(name) and not kept.fullmatch(name):
            del os.environ[name]
    # Proxies stay set, because the tests of installed packages download libraries.
    hosts = os.environ.get("no_proxy") or os.environ.get("NO_PROXY")
    if hosts != "*":
        hosts = ",".join(filter(None, [hosts, "127.0.0.1,localhost,::1"]))
    os.environ.update({"no_proxy": hosts, "NO_PROXY": hosts, MARKER: "1"})


if MARKER not in os.environ:
    _clean()
