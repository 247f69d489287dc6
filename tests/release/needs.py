"""Holds finished packages against what the install page promises: ``needs.py FOLDER``.

Modules may ask for no newer system than the page names, and for no library that a small one lacks. That
can be read in the files, so it holds for systems that nobody here can start.
"""

from __future__ import annotations

import io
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

#: The size limits only catch accidents, such as a package with debug information.
PACKAGE_MB_MAX = 4.0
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


def main(packages: Path) -> list[str]:
    """All that is not as promised."""
    found = []
    for package in sorted([*packages.glob("*.whl"), *packages.glob("*gz")]):
        size_mb = package.stat().st_size / 1e6
        most = PACKAGE_MB_MAX
        if package.name.startswith("libquorlock"):
            most *= 2  # The archive contains both the shared and the static library.
        if size_mb > most:
            found.append(f"{package.name}: {size_mb:.2f} MB exceeds the limit of {most} MB")
        naming = [name for name, data in members(package) if SOURCES in data]
        found += [f"{package.name}: {name} names a folder of this machine" for name in naming]
        modules = [(name, asked(package.name, data)) for name, data in members(package)]
        read = [(name, whys) for name, whys in modules if whys is not None]
        found += [f"{package.name}: {name} {why}" for name, whys in read for why in whys]
        print(f"{package.name}: {size_mb:.2f} MB, {len(read)} modules and programs read")
    return found


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    sys.exit("\n".join(main(Path(sys.argv[1]))) or None)
