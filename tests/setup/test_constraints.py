"""Tests that bindings-python/constraints.txt pins every package that is installed into .venv."""

import re
from importlib import metadata
from pathlib import Path

import pytest
from packaging.markers import default_environment
from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

ROOT = Path(__file__).resolve().parents[2]
CONSTRAINTS = "bindings-python/constraints.txt"
PYTHONS = ["3.15"]
REMEDY = "Run `make python-constraints`."


def input_files() -> list[str]:
    """Returns the requirements files from which make generates the constraints."""
    rules = (ROOT / "bindings-python/rules.mk").read_text().replace("\\\n", " ")
    (files,) = re.findall(r"^PYTHON_REQUIREMENTS := (.+)", rules, re.MULTILINE)
    return str(files).split()


def read(path: str, python: str | None = None) -> list[Requirement]:
    """Returns the requirements that apply to a Python version. Default: the running version."""
    environment = {name: str(value) for name, value in default_environment().items()}
    if python:
        environment |= {"python_version": python, "python_full_version": f"{python}.0"}
    lines = [line.partition("#")[0].strip() for line in (ROOT / path).read_text().splitlines()]
    requirements = [Requirement(line) for line in lines if line]
    return [one for one in requirements if not one.marker or one.marker.evaluate(environment)]


def pinned_versions(python: str | None = None) -> dict[str, str]:
    """Returns the pinned version of each package, by normalized name."""
    versions: dict[str, str] = {}
    for constraint in read(CONSTRAINTS, python):
        name = canonicalize_name(constraint.name)
        (specifier,) = constraint.specifier
        assert specifier.operator == "==", f"{constraint} is not an exact version"
        assert not constraint.extras, f"pip rejects the extras in {constraint}"
        assert name not in versions, f"{name} has two pins"
        versions[name] = specifier.version
    return versions


def installed_version(name: str) -> str | None:
    """Returns the version of a package in .venv, or `None` if the package is not installed."""
    try:
        return metadata.version(name)
    except metadata.PackageNotFoundError:
        return None


def needed_packages(path: str, pins: dict[str, str]) -> set[str]:
    """Returns the names of the direct and indirect packages of a requirements file.

    Follows only packages that are installed at the pinned version, because `make test` neither
    installs nor updates the linters and the database drivers.
    """
    pending = read(path)
    visited: set[tuple[str, str]] = set()
    while pending:
        requirement = pending.pop()
        name = canonicalize_name(requirement.name)
        extras = {extra for extra in ("", *requirement.extras) if (name, extra) not in visited}
        visited |= {(name, extra) for extra in extras}
        if name not in pins or installed_version(name) != pins[name]:
            continue
        for dependency in map(Requirement, metadata.requires(name) or []):
            marker = dependency.marker
            if any(not marker or marker.evaluate({"extra": extra}) for extra in extras):
                pending.append(dependency)
    return {name for name, _ in visited}


@pytest.mark.parametrize("python", PYTHONS)
def test_requirements_agree_with_the_constraints(python: str) -> None:
    pins = pinned_versions(python)
    for path in input_files():
        for requirement in read(path, python):
            pin = pins.get(canonicalize_name(requirement.name))
            message = f"{path} requires {requirement}, but the pin is {pin}. {REMEDY}"
            assert pin, message
            assert requirement.specifier.contains(pin, prereleases=True), message


@pytest.mark.parametrize("path", input_files())
def test_indirect_packages_are_pinned(path: str) -> None:
    pins = pinned_versions()
    unpinned = needed_packages(path, pins) - pins.keys()
    assert not unpinned, f"{path} needs {sorted(unpinned)}, which have no pin. {REMEDY}"


def test_installed_test_libraries_have_the_pinned_versions() -> None:
    pins = pinned_versions()
    names = needed_packages("bindings-python/requirements-dev.txt", pins)
    installed = {name: installed_version(name) for name in names}
    assert installed == {name: pins.get(name) for name in names}


def test_every_file_that_make_installs_is_an_input() -> None:
    makefile = (ROOT / "Makefile").read_text()
    included = re.findall(r"^include (\S+)", makefile, re.MULTILINE)
    rules = makefile + "".join((ROOT / path).read_text() for path in included)
    rules = rules.replace("$(PAYMENTS)", "examples/payments")
    installed = re.findall(r"^\S+: (\S+).*\n\t@bash scripts/venv.sh install", rules, re.MULTILINE)
    assert sorted(installed) == sorted(input_files())
