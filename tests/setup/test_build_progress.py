"""Tests the progress display of `make demo`, with fake builds in a path with a space."""

from __future__ import annotations

import contextlib
import os
import runpy
import shutil
import signal
import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]
SCRIPT = ROOT / "scripts/build_progress.py"
Display = runpy.run_path(str(SCRIPT))["Display"]
FINISHED = "    Finished `dev` profile [unoptimized] target(s) in 4m 02s\n"


def bar(done: int) -> str:
    return f"    Building [===>     ] {done}/150: syn, tokio   \r"


def make_demo(directory: Path, build: str) -> subprocess.Popen[str]:
    """Starts the real `demo` rule, with the shell script `build` as its build."""
    clone = directory / "my clone"
    makefile = (ROOT / "Makefile").read_text().replace("\ninclude ", "\n# ")
    files = {
        "Makefile": makefile + "\nbuild-payments:\n\t@exec bash build.sh\n",
        "build.sh": build,
        "scripts/prerequisites.sh": "",
        "scripts/select-rust.sh": "",
        ".venv/bin/python3": '#!/bin/sh\necho "started $*"',
    }
    for name, content in files.items():
        (clone / name).parent.mkdir(parents=True, exist_ok=True)
        (clone / name).write_text(content)
        (clone / name).chmod(0o755)
    shutil.copy(SCRIPT, clone / "scripts")
    return subprocess.Popen(
        ["make", "demo", "ARGS=--quick"],
        cwd=clone,
        env={"PATH": os.environ["PATH"]},
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        start_new_session=True,
    )


def test_a_successful_build_writes_its_output_only_to_the_log(tmp_path: Path) -> None:
    make = make_demo(tmp_path, "seq -f 'Compiling %g' 200")
    output, _ = make.communicate(timeout=60)
    assert make.returncode == 0
    assert "Compiling" not in output
    assert output.endswith(" s.\n\nstarted examples/payments/demo --quick\n")
    assert (tmp_path / "my clone/target/payments/build.log").read_text().count("Compiling") == 200


def test_a_failed_build_prints_its_whole_output(tmp_path: Path) -> None:
    make = make_demo(tmp_path, f"printf '\\377{bar(3)}'; seq -f 'error %g' 500 >&2; exit 1")
    output, _ = make.communicate(timeout=60)
    assert make.returncode == 2
    assert "".join(f"error {number}\n" for number in range(1, 501)) in output
    assert "The build failed" in output
    assert "===>" not in output
    assert "started" not in output


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_a_signal_stops_the_build(tmp_path: Path, number: int) -> None:
    with make_demo(tmp_path, f"echo $$ >../pid; printf '{bar(3)}'; exec sleep 30") as make:
        try:
            assert make.stdout
            assert any("3 of 150" in line for line in make.stdout)
            # Ctrl+C signals the process group, and `kill` signals only make.
            os.kill(-make.pid if number == signal.SIGINT else make.pid, number)
            assert make.wait(20) == -number
            output = make.stdout.read()
            assert "The build was interrupted" in output
            assert not any(word in output for word in ("Traceback", "failed", "started"))
            with pytest.raises(ProcessLookupError):
                os.kill(int((tmp_path / "pid").read_text()), 0)
        finally:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(make.pid, signal.SIGKILL)


@pytest.mark.parametrize(("seconds_per_part", "expected"), [(1, 13), (600, 17)])
def test_a_log_has_few_lines_at_any_speed(
    seconds_per_part: int, expected: int, capsys: pytest.CaptureFixture[str]
) -> None:
    display, output = Display(), ""
    for index, part in enumerate(["", *map(bar, range(151)), FINISHED, "compiling the C worker\n"]):
        output += part
        display.show(output, index * seconds_per_part)
    shown = capsys.readouterr().out
    # examples/payments/tests/test_demo.py reserves these lines in the demo's limit.
    assert len(shown.splitlines()) == expected
    assert all(text in shown for text in ("step 1 of 3", "75 of 150", "step 3 of 3"))


def test_a_terminal_has_one_line_that_fits(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(sys.stdout, "isatty", lambda: True)
    monkeypatch.setenv("TERM", "xterm")
    monkeypatch.setenv("COLUMNS", "38")
    Display().show(bar(3), 65)
    assert capsys.readouterr().out == "\r   1 min 05 s  step 2 of 3: compiling\x1b[K"
