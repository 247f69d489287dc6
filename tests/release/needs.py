"""Checks finished packages without running them: ``needs.py DIRECTORY [--local]``.

Checks each package's size and license files, and the system versions and libraries that its binaries
require. ``--local`` skips portability and third-party notices, for packages that stay on this machine.
"""

from __future__ import annotations

import io
import json
import os
import re
import sys
import tarfile
import zipfile
from pathlib import Path
from typing import TYPE_CHECKING

import mach_o
from elftools.elf.dynamic import DynamicSection
from elftools.elf.elffile import ELFFile
from elftools.elf.gnuversions import GNUVerNeedSection

if TYPE_CHECKING:
    from collections.abc import Iterator

#: The size limits only catch a debug build. Raise them if a release build outgrows them.
PACKAGE_MB_MAX = 8
#: This archive contains both the shared and the static library.
C_ARCHIVE_MB_MAX = 24
LICENSES = ("LICENSE-APACHE", "LICENSE-MIT")
#: The first bytes of a binary for Linux, macOS, Windows and WebAssembly.
BINARY_MAGIC = (b"\x7fELF", mach_o.MAGIC, b"MZ", b"\0asm")
#: The dependencies' sources. A module that names them would have other bytes on another machine.
SOURCES = bytes(Path(os.environ.get("CARGO_HOME", Path.home() / ".cargo"), "registry"))
GLIBC_MAX = (2, 17)
#: What every system has.
GLIBC = re.compile(r"(libc|libm|libdl|libpthread|librt|libutil|ld-linux-.*)\.so\.\d")
MUSL = re.compile(r"libc\.so|libc\.musl-.*\.so\.1")


def members(package: Path) -> Iterator[tuple[str, bytes]]:
    """Every file of a wheel or an archive."""
    if package.suffix == ".whl":
        with zipfile.ZipFile(package) as wheel:
            yield from ((name, wheel.read(name)) for name in wheel.namelist())
        return
    with tarfile.open(package) as archive:
        for member in archive:
            file = archive.extractfile(member)
            if file is not None:
                yield member.name, file.read()


def complaints(elf: ELFFile, musl: bool) -> Iterator[str]:
    """What a module or program for Linux asks for that a system may lack."""
    for section in elf.iter_sections():
        if isinstance(section, DynamicSection):
            for tag in section.iter_tags("DT_NEEDED"):
                library = str(getattr(tag, "needed", ""))
                if not (MUSL if musl else GLIBC).fullmatch(library):
                    yield f"needs {library}"
        elif isinstance(section, GNUVerNeedSection):
            for _, versions in section.iter_versions():
                for version in versions:
                    numbers = re.fullmatch(r"GLIBC_([\d.]+)", version.name)
                    if numbers and tuple(map(int, numbers[1].split("."))) > GLIBC_MAX:
                        yield f"needs {version.name}"


def asked(name: str, data: bytes) -> Iterator[str] | None:
    """The complaints about one file of a package with that name, if it is a module or program."""
    if data.startswith(b"\x7fELF"):
        return complaints(ELFFile(io.BytesIO(data)), "musl" in name)
    return mach_o.complaints(data) if data.startswith(mach_o.MAGIC) else None


def missing_notices(files: dict[str, bytes]) -> list[str]:
    """Returns a problem for each third-party crate that is in the package's SBOM but has no notice."""
    if "sbom.cdx.json" not in files:
        return ["sbom.cdx.json is missing"]
    lines = files.get("LICENSE-THIRD-PARTY", b"").decode().splitlines()
    components = json.loads(files["sbom.cdx.json"])["components"]
    crates = [f"{one['name']} {one['version']}" for one in components if "hashes" in one]
    missing = [crate for crate in crates if f"* {crate}" not in lines]
    # This file represents the licenses of vendored code, which the SBOM does not list.
    vendored = [
        f"ring-{one['version']}/third_party/fiat/LICENSE" for one in components if one["name"] == "ring"
    ]
    missing += [path for path in vendored if f"==> {path} <==" not in lines]
    return [f"LICENSE-THIRD-PARTY lacks {notice}" for notice in missing]


def main(packages: Path, *, portable: bool = True) -> list[str]:
    """Prints the size of each package, and returns all problems."""
    found = []
    for package in sorted([*packages.glob("*.whl"), *packages.glob("*gz")]):
        problems = []
        size_mb = package.stat().st_size / 1e6
        limit_mb = C_ARCHIVE_MB_MAX if package.name.startswith("libquorlock") else PACKAGE_MB_MAX
        if size_mb > limit_mb:
            problems.append(f"{size_mb:.2f} MB exceeds {limit_mb} MB. Is this a debug build?")
        files = dict(members(package))
        binaries = sum(data.startswith(BINARY_MAGIC) for data in files.values())
        if binaries:
            present = {Path(name).name: data for name, data in files.items() if data}
            problems += [f"{name} is missing" for name in LICENSES if name not in present]
            problems += missing_notices(present) if portable else []
        if portable:
            for name, data in files.items():
                if SOURCES in data:
                    problems.append(f"{name} contains a path of this machine")
                problems += [f"{name} {why}" for why in asked(package.name, data) or ()]
        found += [f"{package.name}: {problem}" for problem in problems]
        print(f"{package.name}: {size_mb:.2f} MB, binaries: {binaries}")
    return found


if __name__ == "__main__":
    if len(sys.argv) < 2 or sys.argv[2:] not in ([], ["--local"]):
        sys.exit(__doc__)
    sys.exit("\n".join(main(Path(sys.argv[1]), portable="--local" not in sys.argv)) or None)
