"""Reads test counts and failures from the output of libtest, pytest and `node --test`."""

from __future__ import annotations

import re
from collections import Counter

#: Numbers of tests by outcome: `passed`, `failed`, `skipped`, or `long` (left to `make test-long`).
Counts = Counter[str]

_OUTCOMES = {
    "passed": "passed",
    "pass": "passed",
    "failed": "failed",
    "fail": "failed",
    "error": "failed",
    "cancelled": "failed",
    "skipped": "skipped",
    "ignored": "skipped",
    "deselected": "long",
    "long": "long",
}
_WORD = "|".join(_OUTCOMES)
_FAILURE_LINES_MAX = 150


def libtest(output: str) -> Counts:
    """Counts the tests of a Rust test program, or of `cargo test --doc`."""
    summaries = re.findall(r"^test result: .*", output, re.MULTILINE)
    # A test can run its own program again, which then prints a summary too.
    counts = _count(" ".join(summaries if "Doc-tests" in output else summaries[-1:]))
    return _with_long(counts, output.count("ignored, long"))


def summary_line(output: str) -> Counts:
    """Counts from the last line such as `3 passed, 1 failed`, which pytest and the scenarios print."""
    lines = re.findall(rf"^(?:=+ )?\d+ (?:{_WORD}).*", output, re.MULTILINE)
    return _count(lines[-1] if lines else "")


def node(output: str) -> Counts:
    """Counts from the `spec` reporter of `node --test`."""
    # Node.js reports the file itself as one passing test if the process exits before any test ends.
    if re.search(r"^\N{HEAVY CHECK MARK} .*\.test\.js \(", output, re.MULTILINE):
        return Counts()
    totals = dict(re.findall(rf"^\N{{INFORMATION SOURCE}} ({_WORD}) (\d+)$", output, re.MULTILINE))
    counts = _count(" ".join(f"{number} {word}" for word, number in totals.items()))
    return _with_long(counts, len(re.findall(r"ms\) # long", output)))


def notices(output: str) -> list[str]:
    """Returns the lines about skipped tests and about rounds that were repeated after a pause."""
    return re.findall(
        r"\b(?:SKIPPED|REPEAT)\b.*|^\s*\N{SMALL HYPHEN-MINUS} .*ms\) # (?!long).*", output, re.M
    )


def failure(output: str) -> str:
    """Returns the part of a failed job's output that describes the failures."""
    start = re.search(r"^(failures:|=+ (FAILURES|ERRORS) =+|. failing tests:|FAIL .*)$", output, re.M)
    lines = output[start.start() if start else 0 :].splitlines()
    lines = [line for line in lines if not re.match(r"ok +\d|\s+(Compiling|Downloaded) ", line)]
    if len(lines) > _FAILURE_LINES_MAX:
        half = _FAILURE_LINES_MAX // 2
        lines[half:-half] = ["[The log has the omitted lines.]"]
    return "\n".join(lines)


def _count(summary: str) -> Counts:
    counts = Counts()
    for number, word in re.findall(rf"(\d+) ({_WORD})s?\b", summary):
        counts[_OUTCOMES[word]] += int(number)
    return counts


def _with_long(counts: Counts, long: int) -> Counts:
    if counts:
        counts["skipped"] = max(counts["skipped"] - long, 0)
        counts["long"] = long
    return counts
