"""Runs scripts/release/set_version.py on a copy of the repository."""

from __future__ import annotations

import json
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[3]


def git(directory: Path, *arguments: str) -> list[str]:
    """Returns the lines that Git prints."""
    result = subprocess.run(["git", *arguments], cwd=directory, capture_output=True, text=True)
    # `git grep` exits with 1 if nothing matches.
    assert result.returncode in (0, 1), result.stderr
    return result.stdout.splitlines()


def set_version(copy: Path, *arguments: str) -> int:
    """Returns the script's exit code."""
    return subprocess.call([sys.executable, copy / "scripts/release/set_version.py", *arguments])


@pytest.fixture
def copy(tmp_path: Path) -> Path:
    """Copies the source files, and adds a changelog that does not depend on the current release."""
    for path in git(ROOT, "ls-files", "--cached", "--others", "--exclude-standard"):
        if (ROOT / path).is_file():
            (tmp_path / path).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(ROOT / path, tmp_path / path)
    (tmp_path / "CHANGELOG.md").write_text("# Changelog\n\n## Unreleased\n\n## [9.0.0] - 2020-01-01\n")
    git(tmp_path, "init", "--quiet")
    git(tmp_path, "add", ".")
    return tmp_path


def test_unreleased_version_keeps_installation_text(copy: Path) -> None:
    """Cargo accepts the edited lock file, and the changelog is the only page that changes."""
    assert set_version(copy, "99.0.0-rc.1") == 0
    assert set_version(copy, "99.0.0", "--unreleased") == 0
    assert git(copy, "diff", "--name-only", "*.md") == ["CHANGELOG.md"]
    assert "## [99.0.0] - Unreleased\n" in (copy / "CHANGELOG.md").read_text()
    assert 'QUORLOCK_VERSION "99.0.0"' in (copy / "bindings-c/include/quorlock.h").read_text()
    assert json.loads((copy / "bindings-node/package.json").read_text())["version"] == "99.0.0"
    locked = json.loads((copy / "package-lock.json").read_text())
    assert locked["packages"]["bindings-node"]["version"] == "99.0.0"
    subprocess.run(["cargo", "update", "--workspace", "--locked"], cwd=copy, check=True)


def test_release_switches_installation_text_and_address(copy: Path) -> None:
    """Only the installation page and copying an example still need a clone."""
    (old,) = re.findall(r'\nrepository = "https://(.*)"', (copy / "Cargo.toml").read_text())
    assert set_version(copy, "99.0.0", "--repository", "example/locks") == 0
    assert git(copy, "grep", "-F", old) == []
    assert git(copy, "grep", "Quorlock is not published", "*.md") == []
    pages = git(copy, "grep", "-l", "CLONE", "*.md", ":!docs/internals")
    assert pages == ["docs/install.md", "examples/charge-once/README.md"]
    for page in ("README.md", "bindings-node/README.md", "docs/install.md", "docs/quick-start.md"):
        assert "\nnpm install quorlock" in (copy / page).read_text()
    assert re.search(r"## \[99.0.0\] - \d{4}-\d\d-\d\d\n", (copy / "CHANGELOG.md").read_text())
    assert set_version(copy, "99.0.1") != 0, "a release needs changelog entries"


def test_release_links_to_the_site(copy: Path) -> None:
    """The links follow a renamed repository, and the README does not grow."""
    lines = (copy / "README.md").read_text().count("\n")
    for slug in ("example/first", "Example/Locks"):
        assert set_version(copy, "99.0.0", "--repository", slug) == 0
    packages = (".", "core", "core/cli", "bindings-c", "bindings-node", "bindings-python")
    manifests = ("Cargo.toml", "bindings-node/package.json", "bindings-python/pyproject.toml")
    for path in (*manifests, *(f"{package}/README.md" for package in packages)):
        text = (copy / path).read_text()
        assert set(re.findall(r"(\w+)\.github\.io/(\w+)/", text)) == {("example", "Locks")}, path
        assert "/main/docs" not in text, path
    assert "/Locks/guides/bullmq/#jobs-in-nestjs)" in (copy / "bindings-node/README.md").read_text()
    assert (copy / "README.md").read_text().count("\n") == lines
    page = (copy / "docs/install.md").read_text()
    section = page.split("\n## pnpm, Yarn and Bun\n")[1].split("\n#")[0]
    assert re.findall(r"`(\w+) add quorlock`", section) == ["pnpm", "yarn", "bun"]
    assert ".tgz" not in section


def test_next_version_records_the_release(copy: Path) -> None:
    """The release must have a tag."""
    assert set_version(copy, "99.0.0") == 0
    assert set_version(copy, "99.1.0", "--next") != 0
    git(copy, "-c", "user.name=A", "-c", "user.email=a@example.com", "commit", "-qam", "Release")
    git(copy, "tag", "v99.0.0")
    assert set_version(copy, "99.1.0", "--next") == 0
    recorded = (copy / "tests/servers/release-before").read_text().splitlines()
    assert recorded[-1:] == git(copy, "rev-parse", "HEAD")
    assert "## [99.1.0] - Unreleased\n\n## [99.0.0] - 20" in (copy / "CHANGELOG.md").read_text()


def test_invalid_input_changes_nothing(copy: Path) -> None:
    """The number of an earlier release is also invalid."""
    for arguments in ("v3.0.0", "3.0", "3.00.0", "3.0.0rc1", "9.0.0", "3.0.0 --repository locks"):
        assert set_version(copy, *arguments.split()) != 0, arguments
    assert git(copy, "diff", "--name-only") == []


def test_numbers_of_earlier_builds_are_rejected(copy: Path) -> None:
    """The changelog does not list these versions."""
    for arguments in ("0.1.0", "1.10.0", "2.0.0", "2.1.0", "2.1.1", "2.1.0-rc.1", "2.1.0 --unreleased"):
        assert set_version(copy, *arguments.split()) != 0, arguments
    assert git(copy, "diff", "--name-only") == []
    for version in ("2.2.0-rc.1", "2.2.0", "10.0.0"):
        assert set_version(copy, version, "--unreleased") == 0, version
