"""Finds, starts and stops the programs that the service tests need."""

from __future__ import annotations

import contextlib
import os
import shutil
import signal
import subprocess
from pathlib import Path
from typing import TYPE_CHECKING

import pytest
from polling import wait_until
from servers import is_listening

if TYPE_CHECKING:
    from collections.abc import Generator

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[1]
INSTALLED = ROOT / "target/services/bin"
TIMEOUT = 60


def program(name: str, debian: str, debian_directory: str = "/usr/sbin") -> str:
    """Returns the path of a program, or fails the test and names the `debian` packages to install."""
    path = os.pathsep.join([str(INSTALLED), debian_directory, os.environ["PATH"]])
    found = shutil.which(name, path=path)
    if found is None:
        advice = f"Run `make install-services`, or `apt-get install {debian}`."
        pytest.fail(f"{name} is not installed. {advice}", pytrace=False)
    return found


@contextlib.contextmanager
def running(
    command: list[str], environment: dict[str, str], port: int | None = None
) -> Generator[None, None, None]:
    """Starts a program and waits until it listens on `port`. Kills its process group on exit."""
    variables = {**os.environ, "PATH": f"{INSTALLED}{os.pathsep}{os.environ['PATH']}", **environment}
    with subprocess.Popen(
        command, env=variables, cwd=HERE, stdin=subprocess.DEVNULL, start_new_session=True
    ) as process:
        try:
            if port is not None:
                wait_until(
                    "the program listens or exits",
                    lambda: process.poll() is not None or is_listening(port),
                    TIMEOUT,
                )
            assert process.poll() is None, f"{command[0]} exited with status {process.returncode}"
            yield
        finally:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
