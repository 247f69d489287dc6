"""Imports the modules that this benchmark shares with tests/bench/compare.

That directory and tests/services each have a module `processes`, so both cannot be on the path.
"""

from __future__ import annotations

import importlib
import sys
from typing import Any

from processes import ROOT

COMPARE = ROOT / "tests/bench/compare"


def _import_shared(*names: str) -> list[Any]:
    services_module = sys.modules.pop("processes")
    sys.path.insert(0, str(COMPARE))
    try:
        return [importlib.import_module(name) for name in names]
    finally:
        sys.path.remove(str(COMPARE))
        sys.modules["processes"] = services_module


idle, packages, programs, results = _import_shared("idle", "packages", "processes", "results")
BenchmarkError: type[Exception] = programs.BenchmarkError
VERSION: str = packages.VERSION
