"""Packs a prebuilt module into a wheel: ``wheel.py FOLDER PLATFORM_TAG MODULE SBOM [3.14t]``.

The last argument names the free-threaded CPython that the module was built for. The default is abi3.
"""

from __future__ import annotations

import base64
import hashlib
import os
import sys
import tempfile
import zipfile
from pathlib import Path

import maturin

PACKAGE = Path(__file__).resolve().parent / "python/quorlock"


def naming(platform: str, free_threaded: str | None) -> tuple[str, str]:
    """Returns the wheel's compatibility tag and the module's file extension."""
    if free_threaded is None:
        return f"cp310-abi3-{platform}", "pyd" if platform.startswith("win") else "abi3.so"
    abi = f"cp{free_threaded.replace('.', '')}"
    # Every CPython on Linux imports a plain ".so". The wheel's tag selects the interpreter.
    return f"{abi.removesuffix('t')}-{abi}-{platform}", "so"


def contents(tag: str, ending: str, module: Path, sbom: Path) -> dict[str, bytes]:
    """Returns the wheel's files by path, except ``RECORD``."""
    files = {f"quorlock/_quorlock.{ending}": module.read_bytes()}
    for path in sorted(PACKAGE.rglob("*")):
        if path.suffix in {".py", ".pyi"} or path.name == "py.typed":
            files[f"quorlock/{path.relative_to(PACKAGE).as_posix()}"] = path.read_bytes()
    os.chdir(PACKAGE.parent.parent)
    with tempfile.TemporaryDirectory() as folder:
        info = Path(folder) / maturin.prepare_metadata_for_build_wheel(folder)
        for path in sorted(info.rglob("*")):
            if path.is_file() and path.name not in {"RECORD", "WHEEL"}:
                files[path.relative_to(folder).as_posix()] = path.read_bytes()
        name = info.name
    about = f"Wheel-Version: 1.0\nGenerator: quorlock\nRoot-Is-Purelib: false\nTag: {tag}\n"
    files[f"{name}/sboms/{sbom.name}"] = sbom.read_bytes()
    files[f"{name}/WHEEL"] = about.encode()
    return files


def main(folder: str, platform: str, module: str, sbom: str, free_threaded: str | None = None) -> None:
    """Writes the wheel."""
    wheels = Path(folder).resolve()
    tag, ending = naming(platform, free_threaded)
    files = contents(tag, ending, Path(module), Path(sbom))
    info = next(name for name in files if name.endswith("/WHEEL")).split("/")[0]
    record = f"{info}/RECORD"
    lines = []
    for name, data in files.items():
        digest = base64.urlsafe_b64encode(hashlib.sha256(data).digest()).rstrip(b"=").decode()
        lines.append(f"{name},sha256={digest},{len(data)}\n")
    files[record] = "".join([*lines, f"{record},,\n"]).encode()
    wheel = wheels / f"{info.removesuffix('.dist-info')}-{tag}.whl"
    with zipfile.ZipFile(wheel, "w", zipfile.ZIP_DEFLATED, compresslevel=9) as packed:
        for name, data in files.items():
            # The same bytes whenever it is packed.
            entry = zipfile.ZipInfo(name, (1980, 1, 1, 0, 0, 0))
            entry.external_attr = (
                0o755 if "_quorlock." in name and not name.endswith("i") else 0o644
            ) << 16
            packed.writestr(entry, data, zipfile.ZIP_DEFLATED, 9)
    print(wheel)


if __name__ == "__main__":
    main(*sys.argv[1:])
