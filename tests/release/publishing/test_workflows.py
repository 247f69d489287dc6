"""Checks the order of the workflows' steps and jobs, which their linters do not check."""

from __future__ import annotations

import os
import re
import subprocess
from pathlib import Path

WORKFLOWS = Path(__file__).resolve().parents[3] / ".github/workflows"


def jobs(file: str) -> dict[str, str]:
    """Returns the text of each job without comments, by name."""
    text = re.sub(r" *#.*", "", (WORKFLOWS / file).read_text()).split("\njobs:\n")[1]
    parts = re.split(r"(?m)^  ([\w-]+):$", text)
    return dict(zip(parts[1::2], parts[2::2], strict=True))


def test_jobs_install_rust_before_they_use_it() -> None:
    """`make setup` needs no Rust, and `make demo` must install the toolchain as it does for a user."""
    uses_rust = r"rustup (?!toolchain install)|cargo |make (?!setup|demo)|\.ci/run|publish\.sh crates"
    installs = {
        f"{file.name}: {name}": "rustup toolchain install" in job[: use.start()]
        for file in WORKFLOWS.iterdir()
        for name, job in jobs(file.name).items()
        if (use := re.search(uses_rust, job))
    }
    assert installs["release.yml: packages"]
    assert all(installs.values()), installs


def test_packages_must_name_the_repository_that_publishes_them(tmp_path: Path) -> None:
    """Runs the workflow's command. The comparison is exact, like npm's."""
    (command,) = re.findall(r"run: (.*\$GITHUB_REPOSITORY.*)", jobs("release.yml")["packages"])
    (tmp_path / "Cargo.toml").write_text('repository = "https://github.com/Acme/lock"\n')
    for name, status in {"Acme/lock": 0, "acme/lock": 1, "Acme/loc": 1}.items():
        environment = {**os.environ, "GITHUB_REPOSITORY": name}
        step = subprocess.run(["bash", "-c", command], cwd=tmp_path, env=environment, check=False)
        assert step.returncode == status, name


def test_one_approval_precedes_all_publishing() -> None:
    """Every job with a write permission waits for the approval, or for a job that does."""
    writers = {name: job for name, job in jobs("release.yml").items() if ": write" in job}
    site, github = writers.pop("site"), writers.pop("github")
    for job in writers.values():
        assert "if: github.event_name == 'push'\n    needs: [ci, dependencies, try, tools]\n" in job
        assert "environment: release\n" in job
    assert f"needs: [{', '.join(writers)}]\n" in github
    assert "environment:" not in github
    assert "needs: github\n    uses: ./.github/workflows/docs.yml\n" in site
    assert "!contains(github.ref_name, '-')" in site
