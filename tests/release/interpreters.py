"""Pythons that wheels for other systems are tried on, kept in a folder of the build."""

from __future__ import annotations

import shutil
import sys
from typing import TYPE_CHECKING

from fetched import KEPT, ZIG, debian, sources
from installed import run

if TYPE_CHECKING:
    from pathlib import Path

#: What neither pip nor the wheel asks for, and takes long to build.
LEFT_OUT = [
    "_codecs_cn",
    "_codecs_hk",
    "_codecs_jp",
    "_codecs_kr",
    "_codecs_tw",
    "_decimal",
    "_sqlite3",
]


def pip() -> Path:
    """Pip as one file, which any Python runs."""
    place = KEPT / "pip"
    place.mkdir(parents=True, exist_ok=True)
    if not list(place.glob("*.whl")):
        run(sys.executable, "-m", "pip", "download", "--quiet", "--no-deps", "pip==26.3.1", cwd=place)
    (wheel,) = place.glob("*.whl")
    return wheel / "pip"


def for_musl() -> Path:
    """CPython for x86-64, linked with musl, built once from Debian's sources in some minutes."""
    place = KEPT / "python3.15-musl"
    python = place / "python"
    # It names its loader by the whole path.
    if (place / "done").exists() and (place / "done").read_text("utf-8") == str(place):
        return python / "python"
    print("building a Python that is linked with musl, once", flush=True)
    shutil.rmtree(place, ignore_errors=True)
    place.mkdir(parents=True)
    loader = debian("amd64", "trixie", ["musl"]) / "usr/lib/ld-musl-x86_64.so.1"
    zlib = place / "zlib"
    sources("trixie", {"zlib": zlib})
    sources("forky", {"python3.15": python})
    compiler = [*map(str, ZIG), "-target", "x86_64-linux-musl", "-fno-sanitize=undefined"]
    archiver = [*map(str, ZIG[:-1]), "ar"]
    files = [path.stem for path in zlib.glob("*.c") if not path.name.startswith("gz")]
    for name in files:
        run(*compiler, "-O1", "-fPIC", "-c", f"{name}.c", cwd=zlib)
    settings = {
        "CC": " ".join(compiler),
        "AR": " ".join(archiver),
        # What zig links otherwise sees none of the C library's variables.
        "OPT": "-O1 -g0 -DNDEBUG -w -fPIC",
        # Else it would find what this system has.
        "PKG_CONFIG_LIBDIR": str(zlib),
        "LDFLAGS": f"-dynamic -Wl,--dynamic-linker={loader}",
        "ZLIB_CFLAGS": f"-I{zlib}",
        "ZLIB_LIBS": " ".join(str(zlib / f"{name}.o") for name in files),
        **{f"py_cv_module_{name}": "n/a" for name in LEFT_OUT},
    }
    set_to = ["env", *(f"{name}={value}" for name, value in settings.items())]
    given = ["--quiet", "--disable-test-modules", "--without-ensurepip"]
    run(*set_to, "./configure", *given, cwd=python)
    run("make", "--silent", "--jobs=2", cwd=python)
    (place / "done").write_text(str(place), "utf-8")
    return python / "python"
