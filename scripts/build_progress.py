"""Runs the demo's build, and shows its progress instead of its output.

Usage: build_progress.py LOG COMMAND...

The output is written to LOG, and is printed in full if the build fails.
This script runs before .venv exists, so it uses only the standard library.
"""

from __future__ import annotations

import os
import re
import shutil
import signal
import subprocess
import sys
import time
from pathlib import Path

STEPS = ("downloading dependencies", "compiling the Rust code", "building the workers")
#: Makes Cargo report its progress even though its output is not a terminal.
CARGO_SETTINGS = {
    "CARGO_TERM_PROGRESS_WHEN": "always",
    "CARGO_TERM_PROGRESS_WIDTH": "80",
    "CARGO_TERM_COLOR": "never",
    "CARGO_TERM_QUIET": "false",
}
CARGO_BAR = re.compile(r" *(?:Building|Downloading|Fetch) [^\r\n]*\r(?!\n)|\x1b\[K")
#: In a log, a line follows after this many silent seconds. Each pause is used once.
REMINDER_SECONDS = (60, 60, 120, 240)


def position(output: str) -> tuple[int, int, str]:
    """Returns the build's current step (from 1), the completed tenths of that step, and a detail."""
    if finished := re.search(r"\bFinished .* target\(s\)", output):
        parts = re.findall(r"^compiling (the .*)\n", output[finished.end() :], re.MULTILINE)
        return 3, 0, parts[-1] if parts else ""
    if counts := re.findall(r"Building \[.*?\] +(\d+)/(\d+)\D", output):
        done, total = map(int, counts[-1])
        return 2, done * 10 // total, f"{done} of {total} parts done"
    if re.search("waiting for file lock on (build|artifact) directory", output):
        return 2, 0, "waiting for another Cargo build"
    downloaded = len(re.findall(r"Downloaded \S+ v\d", output))
    return 1, 0, f"Rust packages so far: {downloaded}" if downloaded else ""


def duration(seconds: float) -> str:
    """Formats a duration, for example as `2 min 05 s`."""
    minutes, rest = divmod(int(seconds), 60)
    return f"{minutes} min {rest:02} s" if minutes else f"{rest} s"


class Display:
    """Redraws one line on a terminal. Otherwise, prints a bounded number of lines."""

    def __init__(self) -> None:
        self._live = sys.stdout.isatty() and os.environ.get("TERM") != "dumb"
        self._printed = (0, 0)
        self._printed_at = 0.0
        self._pauses = list(REMINDER_SECONDS)

    def show(self, output: str, seconds: float) -> None:
        """Shows the progress of a build that has printed `output` within `seconds`."""
        step, tenths, detail = position(output)
        line = f"{duration(seconds):>13}  step {step} of {len(STEPS)}: {STEPS[step - 1]}"
        line += f" ({detail})" if detail else ""
        if self._live:
            print(f"\r{line[: shutil.get_terminal_size().columns - 1]}\x1b[K", end="", flush=True)
            return
        if (step, tenths) > self._printed:
            self._printed = (step, tenths)
        elif self._pauses and seconds - self._printed_at >= self._pauses[0]:
            self._pauses.pop(0)
        else:
            return
        self._printed_at = seconds
        print(line, flush=True)

    def clear(self) -> None:
        """Erases the line on a terminal."""
        if self._live:
            print("\r\x1b[K", end="", flush=True)


def main(log: Path, command: list[str]) -> int:
    """Runs the build and returns its exit status."""
    print("Building Quorlock and the demo. The first build takes 4 to 6 minutes on two cores.")
    print(f"The build's output is in {log}.", flush=True)
    log.parent.mkdir(parents=True, exist_ok=True)
    signals: list[int] = []
    for number in (signal.SIGINT, signal.SIGTERM):
        if signal.getsignal(number) != signal.SIG_IGN:
            signal.signal(number, lambda received, _: signals.append(received))
    display, started = Display(), time.monotonic()
    # The build stays in this process group, so that Ctrl+C, Ctrl+Z and a hangup reach every compiler.
    with log.open("wb") as file:
        build = subprocess.Popen(command, env=os.environ | CARGO_SETTINGS, stdout=file, stderr=file)
    while build.poll() is None and signal.SIGTERM not in signals:
        display.show(log.read_bytes().decode(errors="replace"), time.monotonic() - started)
        time.sleep(0.25)
    # make forwards SIGTERM only to its direct children. This does nothing if the build has exited.
    build.terminate()
    status = build.wait()
    display.clear()
    output = CARGO_BAR.sub("", log.read_bytes().decode(errors="replace"))
    log.write_text(output, "utf-8")
    if signals:
        print("The build was interrupted. Run the same command again to continue.", flush=True)
        signal.signal(signals[0], signal.SIG_DFL)
        signal.raise_signal(signals[0])
    if status != 0:
        print(
            f"\n{output}\nThe build failed. Its whole output is above, and in {log}.", file=sys.stderr
        )
        return status if status > 0 else 128 - status
    print(f"Built in {duration(time.monotonic() - started)}.\n")
    return 0


if __name__ == "__main__":
    sys.exit(main(Path(sys.argv[1]), sys.argv[2:]))
