"""Reads the result files, and checks that they are one set of figures."""

from __future__ import annotations

import json
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from pathlib import Path

Json = dict[str, Any]
#: The commands for the required sections of payments.json. The section `large` is optional.
_PAYMENT_LOADS = {
    load: f'make bench-billing ARGS="--load {load} --json tests/bench/results/payments.json"'
    for load in ("speed", "recovery", "memory")
}


class ResultsError(Exception):
    """The stored results cannot be published."""


@dataclass(frozen=True)
class Results:
    """All stored results."""

    #: The rows of python.json, node.json and c.json.
    locks: list[Json]
    jobs: list[Json]
    engine: Json
    #: The entries of each section of payments.json.
    payments: dict[str, list[Json]]
    #: The version of Quorlock in each result file, and in each section of payments.json.
    versions: dict[str, str]

    @property
    def machines(self) -> list[Json]:
        """Returns the machine of each result, except for payments, which store only their runtime."""
        return [entry["machine"] for entry in (*self.locks, *self.jobs, self.engine)]


def read(directory: Path) -> Results:
    """Returns the results. Raises `ResultsError` if some are missing, or if they do not match."""
    parts = {name: _read_part(directory, name) for name in ("python", "node", "c", "jobs", "engine")}
    path = directory / "payments.json"
    payments = json.loads(path.read_text("utf-8")) if path.exists() else {}
    for load, command in _PAYMENT_LOADS.items():
        if not payments.get(load):
            raise ResultsError(f"{path} has no results of the load {load}. Run: {command}")
    versions = {}
    for name, part in (parts | payments).items():
        _require_one("version", {name: {entry["version"] for entry in part}})
        versions[name] = part[0]["version"]
    _require_one("machine", {name: set(map(_machine, part)) for name, part in parts.items()})
    locks = parts["python"] + parts["node"] + parts["c"]
    return Results(locks, parts["jobs"], parts["engine"][0], payments, versions)


def find(entries: list[Json], **fields: object) -> Json:
    """Returns the first entry that has these values. Raises `ResultsError` if there is none."""
    for entry in entries:
        if fields.items() <= entry.items():
            return entry
    raise ResultsError(f"no stored result has {fields}. See tests/bench/README.md for the commands.")


def _read_part(directory: Path, name: str) -> list[Json]:
    path, command = directory / f"{name}.json", f"make bench-published-{name}"
    if not path.exists():
        raise ResultsError(f"{path} does not exist. Run: {command}")
    content = json.loads(path.read_text("utf-8"))
    entries: list[Json] = content.get("rows", [content])
    if not all(entry.get("command", "").startswith(command) for entry in entries):
        raise ResultsError(f"{path} has results of another command. Run: {command}")
    return entries


def _machine(entry: Json) -> str:
    return "{cores} cores of {processor} with {server}".format(**entry["machine"])


def _require_one(what: str, values: dict[str, set[str]]) -> None:
    if len(set().union(*values.values())) > 1:
        lines = "".join(f"\n  {name}: {', '.join(sorted(found))}" for name, found in values.items())
        raise ResultsError(f"the results are from more than one {what}. Measure them again:{lines}")
