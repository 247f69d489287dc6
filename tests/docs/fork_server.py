"""Reads paths of programs from stdin, runs each in a forked child, and prints its exit status.

The output of `NAME.py` is written to `NAME.log`. The arguments are the ports of the test's servers.
"""

from __future__ import annotations

import atexit
import contextlib
import faulthandler
import gc
import importlib
import os
import re
import runpy
import sys
import threading
import traceback
from pathlib import Path
from typing import Any, NoReturn

TIMEOUT_SECONDS = 60
PORTS = {int(port) for port in sys.argv[1:]}
# Libraries that are slow to import, and whose import starts no thread and changes no other module.
SHARED_IMPORT = re.compile(
    r"^(?:from|import) ((?:arq|asyncio|celery|django|dramatiq|fastapi|flask|pytest|quorlock|redis|rq)"
    r"\b[\w.]*)",
    re.MULTILINE,
)


def reject_other_servers(event: str, arguments: tuple[Any, ...]) -> None:
    """Stops a program that would connect to another server, for example by a library's default."""
    if event == "socket.getaddrinfo":
        address = arguments[:2]
    elif event == "socket.connect":
        address = arguments[1]
    else:
        return
    if address[0] != "127.0.0.1" or int(address[1] or 0) not in PORTS:
        raise RuntimeError(f"{address} is not a test server")


def run(program: Path) -> NoReturn:
    """Runs `program` as `__main__`, and exits the process."""
    os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
    os.dup2(os.open(program.with_suffix(".log"), os.O_WRONLY | os.O_CREAT | os.O_TRUNC), 1)
    os.dup2(1, 2)
    os.chdir(program.parent)
    sys.path[0] = str(program.parent)
    sys.argv[:] = [str(program)]
    sys.addaudithook(reject_other_servers)
    faulthandler.dump_traceback_later(TIMEOUT_SECONDS, exit=True)
    failures: list[object] = []

    def fail_in_thread(failure: threading.ExceptHookArgs) -> None:
        failures.append(failure)
        traceback.print_exception(failure.exc_value)

    threading.excepthook = fail_in_thread
    try:
        # Keep the globals, so that guards are not garbage-collected before the exit handlers run.
        _globals = runpy.run_path(str(program), run_name="__main__")
    except BaseException as error:
        if not isinstance(error, SystemExit) or error.code:
            failures.append(error)
            traceback.print_exc()
    # A normal exit does the same, and then spends most of its time unloading the shared libraries.
    threading._shutdown()  # type: ignore[attr-defined]
    atexit._run_exitfuncs()
    sys.stdout.flush()
    sys.stderr.flush()
    os._exit(1 if failures else 0)


def main() -> None:
    """Serves requests until stdin is closed."""
    gc.disable()
    for line in sys.stdin:
        program = Path(line.rstrip("\n"))
        for module in SHARED_IMPORT.findall(program.read_text()):
            # If the import fails, it fails again in the child, which reports the error.
            with contextlib.suppress(Exception):
                importlib.import_module(module)
        gc.freeze()
        child = os.fork()
        if child == 0:
            gc.enable()
            run(program)
        print(os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]), flush=True)


if __name__ == "__main__":
    main()
