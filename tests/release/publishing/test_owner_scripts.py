"""Runs the owner's scripts in a small repository, with a local remote and stubs for all clients."""

from __future__ import annotations

import contextlib
import re
import shutil
from typing import TYPE_CHECKING

import pytest
from publishing.sandbox import CANDIDATE, ROOT, Sandbox

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

FIRST_RELEASE = ("bash", "scripts/release/first-release.sh")
TAG = ("bash", "scripts/release/tag.sh")
CHECK = ("bash", "scripts/release/check.sh")


@pytest.fixture
def clone(tmp_path: Path) -> Iterator[Sandbox]:
    """Returns a sandbox in which Git tracks only Cargo.toml. Each client fails by default."""
    with contextlib.ExitStack() as cleanup:
        sandbox = Sandbox(tmp_path, cleanup)
        shutil.copytree(ROOT / "scripts/release", tmp_path / "scripts/release")
        manifest = f'version = "{CANDIDATE}"\nrepository = "https://github.com/a/b"\n'
        (tmp_path / "Cargo.toml").write_text(manifest)
        (tmp_path / ".gitignore").write_text("*\n!Cargo.toml\n")
        (tmp_path / ".gitconfig").write_text("[user]\nname = A\nemail = a@example.com\n")
        sandbox.run("sh", "-c", "git init -b main && git add . && git commit -m Start")
        for client in ("cargo", "curl", "gh", "npm"):
            sandbox.stub(client, "exit 1")
        sandbox.stub("sleep", "")
        yield sandbox


def test_setup_requires_approval_and_lets_tags_deploy(clone: Sandbox) -> None:
    """A name that is taken or misspelled changes no setting."""
    clone.stub(
        "gh",
        """case "$*" in
        *--input*) echo "$4 $5 $(jq -c .)" ;;
        *--method*) echo "$*" ;;
        *full_name) echo a/b ;;
        'api user'*) echo 7 ;;
        */pages) test -e repeated ;;
        *policies*) if test -e repeated; then echo 'branch:main tag:v*'; fi ;;
        esac""",
    )
    clone.stub("curl", "echo 200")
    assert clone.run(*FIRST_RELEASE, "setup", "a/b", fails=True) == ""
    clone.stub("curl", "echo 404")
    assert clone.run(*FIRST_RELEASE, "setup", "A/b", fails=True) == ""
    calls = clone.run(*FIRST_RELEASE, "setup", "a/b")
    assert 'PUT repos/a/b/environments/release {"reviewers":[{"type":"User","id":7}]}' in calls
    assert "POST repos/a/b/pages -f build_type=workflow" in calls
    assert "github-pages/deployment-branch-policies -f name=v* -f type=tag" in calls
    (clone.home / "repeated").touch()
    assert "POST" not in clone.run(*FIRST_RELEASE, "setup", "a/b")


def test_upload_accepts_only_a_tested_candidate(clone: Sandbox) -> None:
    """An unfinished run, a changed tree and a final version upload nothing."""
    (clone.home / "scripts/release/publish.sh").write_text('echo "$1 $2"')
    clone.stub("npm", "")
    clone.stub("gh", "")
    assert clone.run(*FIRST_RELEASE, "upload", fails=True) == ""
    clone.stub("gh", 'case "$*" in *"--status waiting"*) echo 42 ;; *) echo "$2 $3" ;; esac')
    calls = clone.run(*FIRST_RELEASE, "upload").splitlines()
    assert calls == ["download 42", f"crates {CANDIDATE}", "npm target/first-release", "run docs.yml"]
    for change in ("echo >>Cargo.toml", "sed -i s/-rc.1// Cargo.toml && git commit -am Final"):
        clone.run("sh", "-c", change)
        assert clone.run(*FIRST_RELEASE, "upload", fails=True) == ""


def test_trust_covers_every_package_and_replaces_only_its_publisher(clone: Sandbox) -> None:
    """The stub stores one publisher for each package."""
    clone.stub(
        "npm",
        """file=trust-${3##*/}
        case "$*" in
        *--help) echo --allow-publish ;;
        'trust github'*'a/b --file release.yml --environment release --allow-publish --yes')
            test ! -e "$file" || { echo E409 >&2; exit 1; }
            echo '{"id":"7","repository":"a/b","file":"release.yml","environment":"release"}' >"$file"
            echo "$3" ;;
        'trust list'*) cat "$file" ;;
        'trust revoke'*'--id 7') rm "$file" ;;
        esac""",
    )
    names = clone.run(*FIRST_RELEASE, "trust").splitlines()
    assert len(set(names)) == 8
    assert {"quorlock", "@quorlock/native-win32-x64"} < set(names)
    assert clone.run(*FIRST_RELEASE, "trust").splitlines() == names
    (clone.home / "trust-quorlock").write_text('{"id":"7","repository":"other/b"}')
    clone.run(*FIRST_RELEASE, "trust", fails=True)
    assert "other/b" in (clone.home / "trust-quorlock").read_text()


def test_tag_resumes_after_a_failed_push(clone: Sandbox) -> None:
    """The script neither commits other changes nor moves a tag."""
    clone.stub("python3", 'echo "$2" >Cargo.toml')
    clone.run("git", "remote", "add", "origin", "./remote")
    clone.run(*TAG, "2.0.0", fails=True)
    clone.run("git", "init", "--bare", "remote")
    clone.run(*TAG, "2.0.0")
    (clone.home / "Cargo.toml").write_text("changed")
    clone.run(*TAG, "2.0.1", fails=True)
    clone.run("git", "commit", "-am", "Change")
    clone.run(*TAG, "2.0.0", fails=True)
    for ref in ("main", "v2.0.0"):
        assert clone.run("git", "-C", "remote", "show", f"{ref}:Cargo.toml") == "2.0.0"


def test_release_runs_every_check_that_the_support_page_cites(clone: Sandbox) -> None:
    """The manual lists the same checks, and the first failure stops the script."""

    def targets(path: str) -> set[str]:
        return set(" ".join(re.findall(r"`make ([a-z -]+)`", (ROOT / path).read_text())).split())

    clone.stub("make", 'echo "$1"; test "$1" != broken')
    (clone.home / ".ci").mkdir()
    (clone.home / ".ci/run").symlink_to(clone.home / "bin/make")
    assert clone.run(*CHECK, fails=True) == "", "a required program is missing"
    behaviour = clone.run(*CHECK, "behaviour").split()
    assert "simulate" in behaviour
    assert "release" not in behaviour
    for tool in ("cmake", "aarch64-linux-gnu-strip", "prometheus", "valgrind"):
        clone.stub(tool, "")
    first, *steps = clone.run(*CHECK).split()
    assert first == "--all"
    assert [first, *steps][: len(behaviour)] == behaviour
    assert set(steps) <= targets("docs/internals/releasing.md")
    assert clone.run(*CHECK, "broken", "test-git", fails=True) == "broken"
