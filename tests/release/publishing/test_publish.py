"""Rehearses publish.sh with pypiserver and Verdaccio on loopback. Run `make test-publishing`."""

from __future__ import annotations

import contextlib
import json
import shutil
import sys
import tarfile
from typing import TYPE_CHECKING

import pytest
from installed import ADOPT, DETACH
from publishing.sandbox import CANDIDATE, ROOT, Sandbox
from servers import Servers

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

PUBLISH = ("bash", ROOT / "scripts/release/publish.sh")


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


def test_npm_main_package_waits_for_the_scan(sandbox: Sandbox) -> None:
    """The first attempt times out. The second attempt starts while the scan is still running."""
    sandbox.stub(
        "npm",
        """case "$*" in
        view*native-*) test -e natives-served; echo 1 ;;
        view*) test -e main-served; echo 1 ;;
        *quorlock-native-*)
            test ! -e repeated ||
                { echo 'Cannot publish over previously staged version' >&2; exit 1; } ;;
        *) : >main; test -e natives-served ;;
        esac""",
    )
    sandbox.stub("sleep", 'echo "$1" >>slept')
    publish = (*PUBLISH, "npm", "packages", "http://127.0.0.1/")
    sandbox.run(*publish, fails=True)
    assert not (sandbox.home / "main").exists()
    assert sum(map(int, (sandbox.home / "slept").read_text().split())) == 2 * 60 * 60
    (sandbox.home / "repeated").touch()
    sandbox.stub("sleep", ": >natives-served; test ! -e main || : >main-served")
    assert "was uploaded earlier" in sandbox.run(*publish)
    assert (sandbox.home / "main-served").exists()


def test_npm_does_not_wait_for_a_rejected_upload(sandbox: Sandbox) -> None:
    """Only a duplicate upload is tolerated."""
    sandbox.stub("npm", "echo 'npm error code E403' >&2; exit 1")
    sandbox.stub("sleep", "exit 1")
    assert sandbox.run(*PUBLISH, "npm", "packages", "http://127.0.0.1/", fails=True) == ""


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
