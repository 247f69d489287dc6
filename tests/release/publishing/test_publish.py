"""Rehearses scripts/release/publish.sh with pypiserver and Verdaccio. Run `make test-publishing`.

No upload can leave loopback. The commands inherit no credentials or user configuration, the registries
have no uplinks, and the proxy for all other hosts is a closed port. `cargo` and `gh` are stubs.
"""

from __future__ import annotations

import contextlib
import json
import os
import shutil
import socket
import subprocess
import sys
import tarfile
from pathlib import Path
from typing import TYPE_CHECKING

import pytest
from installed import ADOPT, DETACH
from servers import Servers, free_port

if TYPE_CHECKING:
    from collections.abc import Iterator

ROOT = Path(__file__).resolve().parents[3]
TOOLS = ROOT / "target/publishing/bin"
PUBLISH = ("bash", ROOT / "scripts/release/publish.sh")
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
        for tool in ("bash", "cat", "curl", "gzip", "jq", "node", "npm", "realpath", "sh", "tar"):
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


@pytest.fixture
def sandbox(tmp_path: Path) -> Iterator[Sandbox]:
    """Stops the sandbox's servers after the test."""
    with contextlib.ExitStack() as cleanup:
        yield Sandbox(tmp_path, cleanup)


@contextlib.contextmanager
def truncated(file: Path) -> Iterator[None]:
    """Damages a package temporarily, so that publishing fails at that package."""
    contents = file.read_bytes()
    file.write_bytes(contents[:100])
    yield
    file.write_bytes(contents)


def test_published_packages_pass_a_lock_without_rust(sandbox: Sandbox) -> None:
    """Python detaches a lock on a real server, and Node.js adopts the lock with the native module."""
    sandbox.run(*PUBLISH, "pypi", "packages", *sandbox.start_pypi())
    sandbox.run(*PUBLISH, "npm", "packages", sandbox.start_npm())
    shutil.rmtree(sandbox.packages)
    sandbox.run(sys.executable, "-m", "venv", "env")
    sandbox.run("env/bin/pip", "install", "quorlock")
    (sandbox.home / "package.json").write_text("{}")
    sandbox.run("npm", "install", "quorlock")
    assert list(sandbox.home.glob("node_modules/@quorlock/native-*/quorlock.node"))

    (url,) = sandbox.cleanup.enter_context(Servers(1)).urls
    ticket = sandbox.run("env/bin/python", "-c", DETACH, url)
    (sandbox.home / "adopt.cjs").write_text(ADOPT)
    assert "locked and released" in sandbox.run("node", "adopt.cjs", url, ticket)


def test_pypi_resumes_after_partial_failure(sandbox: Sandbox) -> None:
    """The last wheel fails after the other wheels are published."""
    wheels = list(sandbox.packages.glob("*.whl"))
    last = sandbox.packages / f"quorlock-{wheels[0].name.split('-')[1]}-py3-none-any.whl"
    shutil.copy(wheels[0], last)
    publish = (*PUBLISH, "pypi", "packages", *sandbox.start_pypi())
    with truncated(last):
        sandbox.run(*publish, fails=True)
    assert len(list(sandbox.home.glob("pypi/*"))) == len(wheels)
    sandbox.run(*publish)
    assert (sandbox.home / "pypi" / last.name).read_bytes() == last.read_bytes()
    sandbox.run(*publish)


def test_npm_resumes_after_partial_failure(sandbox: Sandbox) -> None:
    """The main package fails after the native packages are published."""
    (main,) = sandbox.packages.glob("quorlock-[0-9]*.tgz")
    publish = (*PUBLISH, "npm", "packages", sandbox.start_npm())
    with truncated(main):
        assert "+ @quorlock/native-" in sandbox.run(*publish, fails=True)
    assert "+ quorlock@" in sandbox.run(*publish)
    assert "+ " not in sandbox.run(*publish)


def test_npm_release_candidate_does_not_become_latest(sandbox: Sandbox) -> None:
    """Both releases have the manifests of the real packages, with other versions."""
    url = sandbox.start_npm()
    names = set()
    for version in ("9998.0.0", CANDIDATE):
        for file in sandbox.packages.glob("*.tgz"):
            manifest = json.loads(sandbox.run("tar", "-xzOf", file, "package/package.json"))
            names.add(manifest["name"])
            (sandbox.home / "manifest").write_text(json.dumps(manifest | {"version": version}))
            with tarfile.open(file, "w:gz") as archive:
                archive.add(sandbox.home / "manifest", "package/package.json")
        sandbox.run(*PUBLISH, "npm", "packages", url)
    for name in names:
        tags = sandbox.run("npm", "dist-tag", "ls", name).splitlines()
        assert tags == ["latest: 9998.0.0", f"next: {CANDIDATE}"]


def test_crates_skips_published_versions(sandbox: Sandbox) -> None:
    """A published candidate does not count as the final version."""
    sandbox.stub("cargo", 'echo "uploaded $5"')
    publish = (*PUBLISH, "crates", "2.0.0", sandbox.home.as_uri())
    assert sandbox.run(*publish) == "uploaded quorlock\nuploaded quorlock-cli"
    index = sandbox.home / "qu/or"
    index.mkdir(parents=True)
    (index / "quorlock").write_text('{"vers":"2.0.0-rc.1"}\n{"vers":"2.0.0"}\n')
    (index / "quorlock-cli").write_text('{"vers":"2.0.0-rc.1"}\n')
    assert sandbox.run(*publish) == "quorlock 2.0.0 is already published\nuploaded quorlock-cli"


def test_github_resumes_a_draft(sandbox: Sandbox) -> None:
    """The first upload fails, and leaves a draft."""
    sandbox.env["GH_REPO"] = "example/locks"
    sandbox.stub(
        "gh",
        """case $2 in
        view) cat is-draft ;;
        create) test ! -e is-draft; echo true >is-draft; echo "$*" ;;
        upload) test -e online ;;
        edit) echo false >is-draft ;;
        esac""",
    )
    publish = (*PUBLISH, "github", "packages", f"v{CANDIDATE}")
    assert "--draft --verify-tag --prerelease=true" in sandbox.run(*publish, fails=True)
    (sandbox.home / "online").touch()
    assert sandbox.run(*publish) == ""
    (sandbox.home / "online").unlink()
    assert sandbox.run(*publish) == f"v{CANDIDATE} is already published"
