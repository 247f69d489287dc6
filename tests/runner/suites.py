"""Lists the jobs of each test suite."""

from __future__ import annotations

import json
import os
import re
import shlex
import subprocess
from pathlib import Path
from typing import TYPE_CHECKING

import machine
import results
from pool import Job

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator

ROOT = Path(__file__).resolve().parents[2]
LONG = bool(os.environ.get("QUORLOCK_LONG"))
SLOTS = int(os.environ.get("QUORLOCK_TEST_JOBS") or machine.slots())

_PYTHON = os.environ.get("QUORLOCK_TEST_PYTHON") or str(ROOT / ".venv/bin/python3")
_HALF = max(SLOTS // 2, 1)

#: The Cargo packages that have a separate suite. All others belong to `rust`.
_PACKAGE_SUITES = {ROOT / "bindings-c": "c", ROOT / "core/cli": "command"}

_LONG_FORM = re.compile(
    r"\bis_long(_run)?\b|IS_LONG|ServerKind::(tested|\w+\.or_default)|QUORLOCK_(LONG|SEEDS)"
)

#: The prefixes of the slowest files' names. They start first, so that none of them finishes alone.
SLOW = (
    "scenarios",
    "tests/servers/faults",
    "test_demo",
    *(f"integrations/for_{queue}/test_job_" for queue in ("arq", "celery", "dramatiq", "rq")),
    "integrations/rules/test_job_",
    "test_vanished_lock",
    "test_setup",
)


def _unless_varied(command: list[str], sources: Iterable[Path]) -> list[str] | None:
    """Returns `command`, or `None` if `sources` make a short test do more in the long form."""
    return None if any(_LONG_FORM.search(file.read_text("utf-8")) for file in sources) else command


def _cargo(suite: str) -> Iterator[Job]:
    # `cargo test` runs one program at a time, so the pool runs the programs that Cargo has built.
    messages = map(json.loads, (ROOT / "target/rust-tests.json").read_text("utf-8").splitlines())
    tests = (one for one in messages if one.get("executable") and one["profile"]["test"])
    programs = {(one["target"]["src_path"], one["target"]["name"]): one for one in tests}
    options = [f"--test-threads={SLOTS}"]
    if LONG:
        unsupported = subprocess.check_output(["bash", ROOT / "tests/runner/unsupported.sh"], text=True)
        options += unsupported.split()
    for program in (programs[key] for key in sorted(programs, reverse=True)):
        package, target = Path(program["manifest_path"]).resolve().parent, program["target"]
        if _PACKAGE_SUITES.get(package, "rust") != suite:
            continue
        kind = "" if target["kind"] == ["test"] else f" ({target['kind'][0]})"
        name = f"{package.relative_to(ROOT)}/{target['name']}{kind}"
        command = [program["executable"], *options]
        long = _unless_varied([*command, "--ignored"], Path(target["src_path"]).parent.rglob("*.rs"))
        command += ["--include-ignored"] if LONG else []
        yield Job(suite, name, command, package, results.libtest, slots=_HALF, long_command=long)


def _rust() -> Iterator[Job]:
    yield from _cargo("rust")
    command = [*shlex.split(os.environ["QUORLOCK_CARGO_TEST"]), "--doc"]
    yield Job("rust", "doctests", command, ROOT, results.libtest, slots=_HALF, long_command=command)


def _scenarios() -> Iterator[Job]:
    command = [str(ROOT / "target/debug/scenarios"), f"--jobs={SLOTS}"]
    command += [] if os.environ.get("ALL_LANGUAGES") else ["--short"]
    yield Job("scenarios", "scenarios", command, ROOT, results.summary_line, slots=_HALF)


def _pytest(suite: str, tests: str, directory: Path = ROOT) -> Iterator[Job]:
    # The logger, the callback thread and the clients of `quorlock.compat` belong to the whole process,
    # so each file gets its own.
    command = [_PYTHON, "-m", "pytest", "-rfEs", "--color=no", "--durations=5"]
    command += ["-p", "no:cacheprovider", "-p", "no:valkey", "-p", "no:anyio"]
    path = {"PATH": f"{Path(_PYTHON).parent}{os.pathsep}{os.environ['PATH']}"}
    for file in sorted((directory / tests).rglob("test_*.py")):
        name = str(file.relative_to(directory / tests))
        whole = [*command, str(file)]
        long = _unless_varied([*whole, "--only-long"], [file])
        yield Job(suite, name, whole, directory, results.summary_line, path, long_command=long)


def _node() -> Iterator[Job]:
    command = ["node", "--expose-gc", "--enable-source-maps", "--test", "--test-reporter=spec"]
    for file in sorted(ROOT.glob("bindings-node/test/*.test.ts")):
        whole = [*command, "--test-timeout=300000", f"build/test/{file.stem}.js"]
        # Node.js cannot select a subtest, so a file that has long tests runs completely.
        long = _unless_varied(whole, [file])
        yield Job("node", file.name, whole, ROOT / "bindings-node", results.node, long_command=long)


def _benchmarks() -> Iterator[Job]:
    # The short forms check only counts, so they also pass on a busy machine.
    limits = [_PYTHON, "tests/bench/python/limits.py", "--short"]
    fleet = [_PYTHON, "tests/bench/compare/fleet.py", "--packages", "bindings-node", "--short"]
    repair = [_PYTHON, "tests/bench/python/repair.py", "--names=50", "--records=500", "--rounds=1"]
    yield Job("benchmarks", "repair", repair, ROOT)
    yield Job("benchmarks", "limits", limits, ROOT, slots=_HALF)
    yield Job("benchmarks", "fleet", fleet, ROOT, slots=_HALF)
    yield from _pytest("benchmarks", "tests/bench/compare")


def _crashes() -> Iterator[Job]:
    command = [_PYTHON, "tests/crashes", "--short", f"--jobs={2 * SLOTS}"]
    path = {"PYTHONPATH": str(ROOT / "tests/support/python")}
    yield Job("crashes", "crashes", command, ROOT, results.summary_line, path, slots=_HALF)


def _tools() -> Iterator[Job]:
    yield from _pytest("tools", "tests/setup")
    yield from _pytest("tools", "tests/runner")


#: In the order in which they start. Suites of many short files are last, so that no core ends up idle.
SUITES: dict[str, Callable[[], Iterator[Job]]] = {
    "scenarios": _scenarios,
    "rust": _rust,
    "command": lambda: _cargo("command"),
    "c": lambda: _cargo("c"),
    **({"crashes": _crashes, "benchmarks": _benchmarks} if LONG else {}),
    "payments": lambda: _pytest("payments", "examples/payments/tests"),
    "quick-start": lambda: _pytest("quick-start", "tests/docs"),
    "node": _node,
    "python": lambda: _pytest("python", "tests", ROOT / "bindings-python"),
    "tools": _tools,
}
