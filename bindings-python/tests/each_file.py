"""Runs each file of tests in a process of its own, several at a time because most tests wait.

The logger, the callback thread and the clients of `quorlock.compat` belong to the whole process. Files
that shared one would hear of each other's locks, and which files share one would change with the load.

Pass paths as arguments to run only those files.
"""

from __future__ import annotations

import os
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor, as_completed
from pathlib import Path


def run(file: Path) -> subprocess.CompletedProcess[str]:
    """Runs one file, and keeps what it prints so that it stays together."""
    # Without the cache, which all of them would write at once.
    command = [sys.executable, "-m", "pytest", "-p", "no:cacheprovider", str(file)]
    return subprocess.run(
        command,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        errors="replace",
        check=False,
    )


def main() -> None:
    # By name, so that the long files of `integrations` begin first.
    files = sorted(map(Path, sys.argv[1:])) or sorted(Path(__file__).parent.rglob("test_*.py"))
    failed: list[str] = []
    with ThreadPoolExecutor(int(os.environ.get("QUORLOCK_PYTHON_JOBS", "6"))) as pool:
        running = {pool.submit(run, file): file.name for file in files}
        for ended in as_completed(running):
            name, result = running[ended], ended.result()
            if result.returncode == 0:
                summary = result.stdout.splitlines()[-1]
                print(f"{name}: {result.stdout if 'warning' in summary else summary}", flush=True)
            else:
                print(f"{name}: exit status {result.returncode}\n{result.stdout}", flush=True)
                failed.append(name)
    if failed:
        sys.exit(f"{len(failed)} of {len(files)} files failed: {', '.join(sorted(failed))}")


if __name__ == "__main__":
    main()
