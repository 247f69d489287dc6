"""Installs the packages of a release as a user does: `installed.py FOLDER [SERVER]`.

What fits this machine is taken from FOLDER, and takes a lock in a clean one. With SERVER, the program
of a Valkey or Redis server, a lock also goes from Python to Node, and a command runs under it.
"""

from __future__ import annotations

import os
import platform
import shutil
import subprocess
import sys
import tempfile
import time
from contextlib import closing, contextmanager
from pathlib import Path
from typing import TYPE_CHECKING

sys.path.append(str(Path(__file__).resolve().parents[1] / "support/python"))

from servers import Server

if TYPE_CHECKING:
    from collections.abc import Iterator

SMOKE = Path(__file__).resolve().parents[2] / "bindings-python/tests/smoke.py"
WINDOWS = os.name == "nt"
NPM = shutil.which("npm") or "npm"

#: From the start of `pip install` to the first lock.
FIRST_LOCK_SECONDS_MAX = 10
FIRST_LOCK = "from quorlock import Client; Client(['memory://']).mutex('a').acquire().release()"
DETACH = """
import sys
from quorlock import Client
with Client([sys.argv[1]]) as client:
    print(client.mutex("handed").acquire().detach(ttl=60).encode())
"""
COMPLETE = r"""
const { readFileSync } = require('node:fs')
const { dirname, join } = require('node:path')
const place = join(dirname(require.resolve('quorlock/package.json')), 'native')
const native = require(place)
const stub = readFileSync(join(place, 'index.d.ts'), 'utf8')
const missing = []
for (const [, name, body] of stub.matchAll(/^export declare class (\w+) \{\n(.*?)^\}/gms)) {
  for (const [, member] of body.matchAll(/^  (?:get )?(\w+)\(/gm)) {
    if (!native[name] || !(member in native[name].prototype)) missing.push(`${name}.${member}`)
  }
}
for (const [, name] of stub.matchAll(/^export declare function (\w+)/gm)) {
  if (!(name in native)) missing.push(name)
}
if (missing.length > 0) throw new Error(`the native module lacks ${missing.join(', ')}`)
console.log('the native module has all that its types name')
"""
ADOPT = """
// Otherwise, the fallback to WebAssembly would hide a native module that does not load.
process.env.QUORLOCK_ENGINE = 'native'
const { Client } = require('quorlock')
const [url, ticket] = process.argv.slice(2)
const client = new Client([url])
const held = ticket ? client.adopt(ticket) : client.mutex('a').acquire()
held
  .then(async (guard) => {
    if (!guard.isHeld) throw new Error('not held')
    await guard.release()
    console.log(`node ${process.version} on ${process.platform}-${process.arch}: locked and released`)
  })
  .finally(() => client.close())
"""


def run(*command: str | Path, cwd: Path) -> str:
    """What the program says; its failure is ours."""
    said = subprocess.run(command, cwd=cwd, check=True, stdout=subprocess.PIPE, text=True).stdout
    return said.strip()


def native(packages: Path) -> Path:
    """The npm package with the module for this machine."""
    arch = {"amd64": "x64", "x86_64": "x64", "aarch64": "arm64"}.get(
        platform.machine().lower(), "arm64"
    )
    abi = "" if sys.platform != "linux" else "-gnu" if platform.libc_ver()[0] else "-musl"
    return next(packages.glob(f"quorlock-native-{sys.platform}-{arch}{abi}-*.tgz"))


@contextmanager
def serve(program: str) -> Iterator[str]:
    """Runs the server binary `program` during the block, and yields its URL."""
    with closing(Server(program=program)) as server:
        yield server.url


def main(packages: Path, server: str | None, work: Path) -> None:
    """All of it, in ``work``."""
    # As on a machine without Rust. Where it stands beside the system's own programs, these are needed.
    folders = os.environ["PATH"].split(os.pathsep)
    without = [one for one in folders if one == "/usr/bin" or not shutil.which("cargo", path=one)]
    os.environ["PATH"] = os.pathsep.join(without)
    run(sys.executable, "-m", "venv", "env", cwd=work)
    programs = work / "env" / ("Scripts" if WINDOWS else "bin")
    python, command = programs / "python", programs / "quorlock"
    pip: list[str | Path] = [
        python,
        "-m",
        "pip",
        "install",
        "--quiet",
        "--no-index",
        "--only-binary",
        ":all:",
    ]
    began = time.monotonic()
    run(*pip, "--find-links", packages, "quorlock", cwd=work)
    run(python, "-c", FIRST_LOCK, cwd=work)
    seconds = time.monotonic() - began
    print(f"from pip install to the first lock: {seconds:.1f} s")
    if seconds > FIRST_LOCK_SECONDS_MAX:
        raise SystemExit(f"that is more than {FIRST_LOCK_SECONDS_MAX} s")
    shutil.copy(SMOKE, work)
    print(run(python, "-W", "error", "smoke.py", cwd=work))

    (work / "package.json").write_text('{ "private": true }\n', encoding="utf-8")
    main_package = next(packages.glob("quorlock-[0-9]*.tgz"))
    run(
        NPM, "install", "--offline", "--no-audit", "--no-fund", main_package, native(packages), cwd=work
    )
    (work / "complete.cjs").write_text(COMPLETE, encoding="utf-8")
    print(run("node", "complete.cjs", cwd=work))
    (work / "adopt.cjs").write_text(ADOPT, encoding="utf-8")
    print(run("node", "adopt.cjs", "memory://", cwd=work))
    print(run(command, "--version", cwd=work))

    if server is not None:
        with serve(server) as url:
            ticket = run(python, "-c", DETACH, url, cwd=work)
            print("with a ticket of Python's:", run("node", "adopt.cjs", url, ticket, cwd=work))
            under: list[str | Path] = [command, "run", "--nodes", url, "--wait", "0", "handed", "--"]
            print(run(*under, python, "-c", "print('a command ran under the lock')", cwd=work))


if __name__ == "__main__":
    if len(sys.argv) not in {2, 3}:
        sys.exit(__doc__)
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as folder:
        found = shutil.which(sys.argv[2]) if len(sys.argv) == 3 else None
        if len(sys.argv) == 3 and found is None:
            sys.exit(f"there is no {sys.argv[2]}")
        # Keep links: Redis selects its mode by its file name, and Debian links to redis-check-rdb.
        main(Path(sys.argv[1]).resolve(), found and os.path.abspath(found), Path(folder))
