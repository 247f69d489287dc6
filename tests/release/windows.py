"""Tries the packages for Windows under Wine: ``windows.py FOLDER SERVER``.

SERVER is the program of a Valkey or Redis server of this machine. Wine is downloaded from Debian.
The wheel is not run, because it needs CPython 3.15 for Windows. The release workflow runs it.
"""

from __future__ import annotations

import os
import shutil
import sys
import tempfile
from pathlib import Path

import fetched
from fetched import KEPT, node, unpack
from installed import ADOPT, run, serve
from linked import with_cmake

#: Node.js cannot write to a pipe under Wine, so its output is printed after it exits.
INTO_FILE = '"$@" >said.txt 2>&1 || { cat said.txt >&2; exit 1; }; cat said.txt'


def main(packages: Path, server: Path, wine: str, work: Path) -> None:
    """Runs the C library, and passes a ticket from the command to Node.js."""
    os.environ |= {"WINEPREFIX": str(KEPT / "wine"), "WINEDEBUG": "-all"}
    # Node.js asks for a newer Windows than Wine is by itself.
    run(wine, "winecfg", "-v", "win10", cwd=work)
    unpack(packages, "win32-x64", work)
    program = work / "node.exe"
    shutil.copy(node("win-x64"), program)
    if shutil.which("cmake"):
        built = with_cmake("Windows", "x86_64-windows-gnu", work / "c", work)
        print(f"win32-x64, C with CMake: {run(wine, built / 'use.exe', cwd=work)}")
    else:
        print("win32-x64, C: not tried, as there is no CMake here")
    (work / "adopt.cjs").write_text(ADOPT, "utf-8")
    with serve(str(server)) as url:
        command: list[str | Path] = [wine, work / "command/quorlock.exe"]
        ticket = run(*command, "ticket", "--nodes", url, "--ttl", "10m", "handed", cwd=work)
        said = run("sh", "-c", INTO_FILE, "sh", wine, program, "adopt.cjs", url, ticket, cwd=work)
        print(f"win32-x64, a ticket of the command's: {said}")
        under = ["run", "--nodes", url, "--wait", "0", "handed", "--", "cmd", "/c", "echo", "held"]
        print(f"win32-x64, a command under the lock: {run(*command, *under, cwd=work)}")


if __name__ == "__main__":
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    found = str(fetched.wine())
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as folder:
        main(Path(sys.argv[1]).resolve(), Path(sys.argv[2]).resolve(), found, Path(folder))
