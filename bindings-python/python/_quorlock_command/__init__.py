"""The entry point of the `quorlock` script that pip installs.

It is a separate package, because importing any module of `quorlock` runs `quorlock/__init__.py`. That
loads both clients and asyncio, which takes most of the startup time. The command needs none of them.
"""

import sys
from importlib.util import find_spec, module_from_spec


def main() -> None:
    """Runs the command, and exits the process with its exit code."""
    # Register the package without running it. No other code sees it, because the command never returns.
    if "quorlock" not in sys.modules and (spec := find_spec("quorlock")) is not None:
        sys.modules["quorlock"] = module_from_spec(spec)
    from quorlock import _command

    _command.main()
