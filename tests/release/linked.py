"""Links a program with the C library by CMake, for systems that this one is not: ``linked.py FOLDER``.

What is linked for macOS cannot be started here. Where it looks for the library is read in the file.
"""

from __future__ import annotations

import os
import shutil
import sys
import tempfile
from pathlib import Path

import mach_o
from fetched import ROOT, ZIG, unpack_one
from installed import run


def with_cmake(system: str, target: str, prefix: Path, work: Path) -> Path:
    """A folder with what the project of a user makes for this system, as CMake and zig name it."""
    for name in ("CMakeLists.txt", "use.c"):
        shutil.copy(ROOT / "bindings-c/install" / name, work)
    compiler = ";".join([*map(str, ZIG), "-target", target])
    given = [
        f"-DCMAKE_SYSTEM_NAME={system}",
        f"-DCMAKE_C_COMPILER={compiler}",
        f"-DCMAKE_PREFIX_PATH={prefix}",
    ]
    run("cmake", "-S", ".", "-B", "build", *given, cwd=work)
    run("cmake", "--build", "build", cwd=work)
    return work / "build"


def for_macos(package: Path, target: str, work: Path) -> None:
    """The program wants the library and nothing else, from where the package was unpacked."""
    unpack_one(package, work / "c")
    # CMake asks this program of macOS how new it is.
    version = work / "bin/sw_vers"
    version.parent.mkdir()
    version.write_text("#!/bin/sh\necho 11.0\n", "utf-8")
    version.chmod(0o755)
    os.environ["PATH"] = f"{version.parent}:{os.environ['PATH']}"
    built = with_cmake("Darwin", target, work / "c", work)
    program = (built / "use").read_bytes()
    asked = list(mach_o.complaints(program))
    assert asked == ["needs @rpath/libquorlock.2.dylib"], asked
    assert bytes(work / "c/lib") in program, "it does not know where the library is"
    asked = list(mach_o.complaints((built / "use-static").read_bytes()))
    assert not asked, asked


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    if shutil.which("cmake") is None:
        print("darwin, C with CMake: not tried, as there is no CMake here")
        sys.exit()
    for platform, zig in [("darwin-arm64", "aarch64-macos.11.0"), ("darwin-x64", "x86_64-macos.10.12")]:
        with tempfile.TemporaryDirectory() as folder:
            (archive,) = Path(sys.argv[1]).resolve().glob(f"libquorlock-*-{platform}.tar.gz")
            for_macos(archive, zig, Path(folder))
            print(f"{platform}, C with CMake: linked")
