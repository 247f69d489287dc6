"""An isolated environment for the release scripts.

No upload can leave loopback. The commands inherit no credentials or user configuration, the registries
have no uplinks, and the proxy for all other hosts is a closed port. `cargo` and `gh` are stubs.
"""

from __future__ import annotations

import json
import os
import shutil
import socket
import subprocess
from pathlib import Path
from typing import TYPE_CHECKING

from servers import free_port

if TYPE_CHECKING:
    import contextlib

ROOT = Path(__file__).resolve().parents[3]
TOOLS = ROOT / "target/publishing/bin"
PROGRAMS = "awk bash cat curl dirname git gzip jq node npm realpath rm sed sh sleep tar"
CANDIDATE = "9999.0.0-rc.1"


class Sandbox:
    """A home directory with a copy of the packages, and a PATH without Rust."""

    def __init__(self, home: Path, cleanup: contextlib.ExitStack) -> None:
        self.home = home
        self.cleanup = cleanup
        self.packages = home / "packages"
        shutil.copytree(os.environ["PACKAGES"], self.packages)
        (home / "bin").mkdir()
        (home / "bin/uv").symlink_to(TOOLS / "uv")
        for tool in PROGRAMS.split():
            path = shutil.which(tool)
            assert path, f"{tool} is not on PATH"
            (home / "bin" / tool).symlink_to(path)
        closed = cleanup.enter_context(socket.socket())
        closed.bind(("127.0.0.1", 0))
        proxy = f"http://127.0.0.1:{closed.getsockname()[1]}"
        self.env = {
            "HOME": str(home),
            "PATH": str(home / "bin"),
            "http_proxy": proxy,
            "https_proxy": proxy,
            "no_proxy": "127.0.0.1",
            "UV_PUBLISH_NO_ATTESTATIONS": "true",
            "PIP_CONFIG_FILE": os.devnull,
            "PIP_DISABLE_PIP_VERSION_CHECK": "1",
            "npm_config_globalconfig": os.devnull,
            "npm_config_audit": "false",
            "npm_config_update_notifier": "false",
        }

    def run(self, *command: str | Path, fails: bool = False) -> str:
        """Checks the command's exit code, and returns its output."""
        result = subprocess.run(
            command, cwd=self.home, env=self.env, capture_output=True, text=True, timeout=180
        )
        assert (result.returncode != 0) == fails, result.stdout + result.stderr
        return result.stdout.strip()

    def stub(self, name: str, body: str) -> None:
        """Puts a shell script on PATH."""
        # Writing through a link would overwrite the real program.
        (self.home / "bin" / name).unlink(missing_ok=True)
        (self.home / "bin" / name).write_text(f"#!/bin/sh\nset -e\n{body}\n")
        (self.home / "bin" / name).chmod(0o755)

    def stop_later(self, process: subprocess.Popen[bytes]) -> None:
        """Kills the process after the test."""
        self.cleanup.enter_context(process)
        self.cleanup.callback(process.kill)

    def start_registry(self, program: Path, arguments: str) -> str:
        """Starts a server with a free port in place of `{port}`, and returns its URL."""
        port = free_port()
        command = [str(program), *arguments.format(port=port).split()]
        self.stop_later(subprocess.Popen(command, cwd=self.home, env=self.env))
        url = f"http://127.0.0.1:{port}/"
        self.run("curl", "-sS", "--retry-connrefused", "--retry", "90", "--retry-delay", "1", url)
        return url

    def start_pypi(self) -> tuple[str, str]:
        """Starts pypiserver, which rejects duplicate files. Returns the upload and index URLs."""
        (self.home / "pypi").mkdir()
        arguments = "run --host 127.0.0.1 --port {port} --disable-fallback -a . -P . pypi"
        url = self.start_registry(TOOLS / "pypi-server", arguments)
        self.env |= {"PIP_INDEX_URL": f"{url}simple/", "UV_PUBLISH_TOKEN": "unused"}
        return url, f"{url}simple/"

    def start_npm(self) -> str:
        """Starts Verdaccio, and returns its URL."""
        config = {
            "storage": "npm",
            "uplinks": {},
            "web": {"enable": False},
            "auth": {"htpasswd": {"file": "htpasswd"}},
            "packages": {"**": {"access": "$all", "publish": "$all"}},
        }
        (self.home / "verdaccio.yaml").write_text(json.dumps(config))
        arguments = "--config verdaccio.yaml --listen 127.0.0.1:{port}"
        url = self.start_registry(TOOLS.parent / "node_modules/.bin/verdaccio", arguments)
        token = f"{url.removeprefix('http:')}:_authToken=unused"
        (self.home / ".npmrc").write_text(f"registry={url}\n{token}\n")
        return url
