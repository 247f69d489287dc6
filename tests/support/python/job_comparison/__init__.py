"""Compares a locked job with a plain job: the messages in the broker, and the hooks that run.

`tests/vectors/job-differences.json` lists the intended differences. Each queue has a module here.
"""

from __future__ import annotations

import collections
import contextlib
import itertools
import json
import re
import time
import uuid
from abc import ABC, abstractmethod
from datetime import datetime
from pathlib import Path
from typing import TYPE_CHECKING, Any, ClassVar

from quorlock import Client

if TYPE_CHECKING:
    from collections.abc import Iterator

INTENDED = json.loads((Path(__file__).parents[3] / "vectors/job-differences.json").read_text())
OUTCOMES = ("success", "failure", "retry", "redelivery")
TICKET = "quorlock_ticket"
# Times are rounded to this many seconds, so every delay in a case is a multiple of it.
HOUR = 3600
ROWS = 3

_ID = re.compile(r"[0-9a-f]{8}(-?[0-9a-f]{4}){3}-?[0-9a-f]{12}")
_ISO_TIME = re.compile(r"\d{4}-\d\d-\d\dT[\d:.]+(Z|\+00:00)")


class Run(ABC):
    """Sends jobs with the options of one case, delivers them, and records what happens.

    The `mode` is `plain` for no Quorlock, `once` or `mutex` for the publisher's lock, `bulk` for the
    bulk call, and `key` for a plain send to a worker that has a run-once key.
    """

    adapter: ClassVar[str]
    cases: ClassVar[dict[str, Any]]
    single_job_cases: ClassVar[tuple[str, ...]] = ()
    """The cases whose options the bulk call rejects."""
    outcomes: ClassVar[dict[str, tuple[str, ...]]] = {}
    """The outcomes of each case that cannot have all four."""
    client_class: ClassVar[Any] = Client

    def __init__(self, url: str, case: str, mode: str, outcome: str, count: int = 1) -> None:
        self.url, self.case, self.mode, self.outcome = url, case, mode, outcome
        self.client = self.client_class(f"memory://{uuid.uuid4()}", ttl=600)
        names = [f"payment:{number}" for number in range(count)]
        self.locks = [name if mode == "mutex" else self.client.once(name, HOUR) for name in names]
        self.key = self.locks[0] if mode == "key" else None
        self.has_ticket = mode not in ("plain", "key")
        self.events: list[tuple[str, str, dict[str, object]]] = []
        self.phase = "send"
        with contextlib.ExitStack() as self.stack:
            self.open()
            try:
                self.send()
                self.phase = "delivery"
                for _ in self.locks:
                    self.deliver(loses_ack=outcome == "redelivery")
                if outcome in ("retry", "redelivery"):
                    self.phase = outcome
                    self.deliver(loses_ack=False)
            except Exception as error:
                if mode == "plain":
                    raise
                self.record(repr(error))

    @abstractmethod
    def open(self) -> None:
        """Defines the job. Adds everything that must be closed to `stack`, including the client."""

    @abstractmethod
    def send(self) -> None:
        """Sends a job for each lock, and records each `message` that is then in the broker."""

    @abstractmethod
    def deliver(self, *, loses_ack: bool) -> None:
        """Runs the next job, even if it is delayed. With `loses_ack`, the broker keeps the job."""

    def record(self, event: str, /, **details: object) -> None:
        self.events.append((self.phase, event, dict(_flatten(event, details))))

    def work(self, *arguments: object) -> bool:
        """Records that the job's body runs. Returns `False` if the job must now request a retry."""
        self.record("body", arguments=arguments)
        if self.outcome == "failure":
            raise ValueError("declined")
        return (self.outcome, self.phase) != ("retry", "delivery")


def _flatten(path: str, value: object) -> Iterator[tuple[str, object]]:
    """Yields the path and the value of each leaf, without random IDs and exact times."""
    if isinstance(value, str) and _ISO_TIME.fullmatch(value):
        value = datetime.fromisoformat(value.replace("Z", "+00:00"))
    if isinstance(value, datetime):
        value = value.timestamp()
    if isinstance(value, (dict, list, tuple)):
        for key, item in value.items() if isinstance(value, dict) else enumerate(value):
            yield from _flatten(f"{path}.{key}", item)
    elif isinstance(value, (int, float)) and value > 1e9:
        seconds = value / 1000 if value > 1e12 else value
        yield path, f"in {round((seconds - time.time()) / HOUR)} h"
    elif isinstance(value, str) and value.startswith("Traceback"):
        yield path, value.strip().splitlines()[-1]
    elif value is not None:
        yield path, _ID.sub("ID", repr(value))


def _numbered(run: Run) -> dict[tuple[str, str, int], dict[str, object]]:
    counts: dict[object, Iterator[int]] = collections.defaultdict(itertools.count)
    return {(phase, event, next(counts[phase, event])): data for phase, event, data in run.events}


def _differences(plain: Run, locked: Run) -> Iterator[tuple[str, object]]:
    """Yields the name and an example of each difference."""
    expected, actual = _numbered(plain), _numbered(locked)
    for phase, event, _ in expected.keys() - actual.keys():
        yield f"{phase}: no {event}", ""
    for key, details in actual.items():
        phase, event, _ = key
        # An intended difference is also required.
        if key not in expected or f"{phase}: no {event}" in INTENDED[locked.adapter]:
            yield f"{phase}: extra {event}", ""
            continue
        if event == "message" and locked.has_ticket and not any(TICKET in path for path in details):
            yield f"{phase}: message without a ticket", ""
        for path in details.keys() | expected[key].keys():
            before, after, field = expected[key].get(path), details.get(path), path.split(".")[-1]
            if field.startswith("quorlock_"):
                yield f"field {field}", path
            elif before != after:
                yield f"{phase}: {path} is {after}", f"instead of {before}"
    # A bulk call sends concurrently.
    ordered = {
        key for key in expected.keys() & actual.keys() if (locked.mode, key[0]) != ("bulk", "send")
    }
    if [key for key in expected if key in ordered] != [key for key in actual if key in ordered]:
        yield "order of events", list(actual)


def _pairs(queue: type[Run], url: str) -> Iterator[tuple[Run, Run]]:
    for case in queue.cases:
        for outcome in queue.outcomes.get(case, OUTCOMES):
            plain = queue(url, case, "plain", outcome)
            bodies = sum(event == "body" for _, event, _ in plain.events)
            assert bodies == (2 if outcome in ("retry", "redelivery") else 1), (case, plain.events)
            # The kind of lock does not affect how the options are sent.
            for mode in ("once", "mutex", "key", "bulk") if case == "default" else ("once",):
                yield plain, queue(url, case, mode, outcome)
        if case not in queue.single_job_cases:
            yield queue(url, case, "plain", "success", ROWS), queue(url, case, "bulk", "success", ROWS)


def assert_only_intended_differences(queue: type[Run], url: str) -> None:
    """Fails for a difference that is not listed, and for a listed difference that never occurs."""
    found: dict[str, dict[str, str]] = collections.defaultdict(dict)
    for plain, locked in _pairs(queue, url):
        for name, example in _differences(plain, locked):
            found[name].setdefault(locked.case, f"{locked.mode}, {locked.outcome} {example}".strip())
    intended = INTENDED[queue.adapter]
    problems = [f"never occurs: {name}" for name in intended if name not in found]
    for name in sorted(found.keys() - intended.keys()):
        problems.append(f"{name} ({next(iter(found[name].values()))}) with {', '.join(found[name])}")
    assert not problems, "\n".join(["Locked jobs do not match job-differences.json:", *problems])
