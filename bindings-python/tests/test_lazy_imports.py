"""The package behaves the same in a program that makes all imports lazy."""

from __future__ import annotations

import pytest
from scripts import run


@pytest.fixture(autouse=True)
def all_imports_are_lazy(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PYTHON_LAZY_IMPORTS", "all")


@pytest.mark.parametrize(
    "kept",
    [
        'client.mutex("a").acquire()',
        'client.locked("a")(lambda: (row for row in range(3)))()',
        'client.locked("a")(lambda: (row for row in range(3)))()\nnext(kept)',
        'instrument(client), client.mutex("a").acquire()',
    ],
    ids=["guard", "unread generator", "started generator", "traced guard"],
)
def test_finalizers_print_nothing_at_exit(kept: str) -> None:
    script = f"""
from quorlock import Client
from quorlock.opentelemetry import instrument
client = Client(["memory://"])
kept = {kept}
"""
    assert run(script) == (0, "", "")


def test_no_module_of_the_package_has_a_pending_import() -> None:
    script = """
import importlib, pkgutil, sys, types
import django.conf
import quorlock
django.conf.settings.configure(INSTALLED_APPS=["django_celery_beat"])
django.setup()
for found in pkgutil.walk_packages(quorlock.__path__, "quorlock."):
    # Reading a pending import from a global variable would run it.
    if types.LazyImportType in map(type, vars(importlib.import_module(found.name)).values()):
        print(found.name)
"""
    assert run(script) == (0, "", "")


def test_the_first_use_loads_the_modules_that_have_side_effects() -> None:
    script = """
import sys
import quorlock
quorlock.__version__
print({"quorlock._environment._interpreter", "quorlock._runtime._process"} - set(sys.modules))
"""
    assert run(script) == (0, "set()\n", "")


def test_the_program_keeps_its_lazy_imports_and_its_filter() -> None:
    script = """
import sys
sys.set_lazy_imports_filter(lambda importer, name, fromlist: name != "colorsys")
import quorlock
quorlock.Client
import colorsys, wave
print("colorsys" in sys.modules, "wave" in sys.modules)
"""
    assert run(script) == (0, "True False\n", "")


def test_no_filter_is_installed_by_default(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("PYTHON_LAZY_IMPORTS")
    assert run("import quorlock, sys; print(sys.get_lazy_imports_filter())") == (0, "None\n", "")
