"""What the packages of a release are packed with.

The same files have to give the same bytes, and the list of what a package contains has to be true
and fit its schema.
"""

from __future__ import annotations

import json
import os
import struct
import subprocess
import sys
import tempfile
import zipfile
from pathlib import Path
from typing import Any, cast

import mach_o
import needs
from cyclonedx.schema import SchemaVersion
from cyclonedx.validation.json import JsonStrictValidator
from elftools.elf.elffile import ELFFile

SCRIPTS = Path(__file__).resolve().parents[2] / "scripts/release"


def packed(files: dict[str, str], mask: int, time: int, command: list[str]) -> bytes:
    """An archive of these files, which are written in this order, with this mask and time."""
    with tempfile.TemporaryDirectory() as work:
        before = os.umask(mask)
        try:
            for name, text in files.items():
                path = Path(work, "package", name)
                path.parent.mkdir(parents=True, exist_ok=True)
                path.write_text(text, encoding="utf-8")
                path.chmod((0o777 if name.startswith("bin/") else 0o666) & ~mask)
                os.utime(path, (time, time))
        finally:
            os.umask(before)
        subprocess.run([*command, "package", "out.tar.gz"], cwd=work, check=True)
        return Path(work, "out.tar.gz").read_bytes()


def archives() -> None:
    """Order, times and rights of the files change nothing, and what is in them does."""
    files = {"b": "1", "a": "2", "lib/d": "3", "lib/c": "4", "bin/run": "5"}
    others = dict(reversed(files.items()))
    ours = [sys.executable, str(SCRIPTS / "archive.py")]
    first = packed(files, 0o022, 1_600_000_000, ours)
    assert first == packed(others, 0o077, 1_700_000_000, ours), "the same files give other bytes"
    assert first[4:8] == bytes(4), "gzip has put the time in"
    changed = {**files, "a": "3"}
    assert first != packed(changed, 0o022, 1_600_000_000, ours), "other files give the same bytes"
    # Packed as usual they differ, so this test can see it.
    usual = ["sh", "-c", 'tar -czf "$2" "$1"', "usual"]
    assert packed(files, 0o022, 1_600_000_000, usual) != packed(others, 0o077, 1_700_000_000, usual)


def described(crate: str, target: str, purl: str) -> dict[str, Any]:
    """What a package contains."""
    command = [sys.executable, str(SCRIPTS / "sbom.py"), crate, target, purl]
    said = subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout
    return cast("dict[str, Any]", json.loads(said))


def contents() -> None:
    """What is linked in is named, for its system, and what only builds or tests it is not."""
    linux, windows = "x86_64-unknown-linux-musl", "x86_64-pc-windows-gnu"
    for crate, purl, own in [
        ("quorlock-python", "pkg:pypi/quorlock", "pyo3"),
        ("quorlock-node", "pkg:npm/%40quorlock/native-linux-x64-musl", "napi"),
        ("quorlock-c", "pkg:generic/libquorlock", "ring"),
        ("quorlock-cli", "pkg:cargo/quorlock-cli", "clap"),
    ]:
        names = {one["name"] for one in described(crate, linux, purl)["components"]}
        assert {"quorlock", "rustls", "tokio", own} <= names, names
        tools = {"windows-sys", "syn", "cc", "cbindgen", "quorlock-test-support"}
        assert not names & tools, names
    listed = described("quorlock-node", windows, "pkg:npm/%40quorlock/native-win32-x64")
    assert "windows-sys" in {one["name"] for one in listed["components"]}

    validator = JsonStrictValidator(SchemaVersion.V1_6)
    wrong = validator.validate_str(json.dumps(listed))
    assert wrong is None, wrong
    listed["components"] = [{"name": "without a type"}]
    assert validator.validate_str(json.dumps(listed)) is not None, "the schema notices nothing"


def wanted() -> None:
    """What a module asks of its system is noticed."""
    if sys.platform == "linux":
        with Path(sys.executable).open("rb") as program:
            elf = ELFFile(program)
            assert list(needs.complaints(elf, musl=True)), (
                "no program of this system runs on another's C library"
            )
            needs.GLIBC_MAX = (2, 0)
            assert any("GLIBC_" in one for one in needs.complaints(elf, musl=False))


def size_and_licenses() -> None:
    """A package is rejected if it has the size of a debug build, or lacks a license or a notice."""
    sbom = json.dumps({"components": [{"name": "ring", "version": "1.0.0", "hashes": []}]})
    complete = "* ring 1.0.0\n==> ring-1.0.0/third_party/fiat/LICENSE <=="

    def problems(size: int, licenses: tuple[str, ...], notices: str = complete) -> str:
        with tempfile.TemporaryDirectory() as work:
            with zipfile.ZipFile(Path(work, "example.whl"), "w") as wheel:
                wheel.writestr("module.pyd", b"MZ" + bytes(size))
                wheel.writestr("sbom.cdx.json", sbom)
                wheel.writestr("licenses/LICENSE-THIRD-PARTY", notices)
                for name in licenses:
                    wheel.writestr(f"licenses/{name}", "text")
            return "\n".join(needs.main(Path(work)))

    assert problems(4_500_000, needs.LICENSES) == ""
    assert "debug build" in problems(9_000_000, needs.LICENSES)
    assert "LICENSE-MIT is missing" in problems(0, ("LICENSE-APACHE",))
    assert "lacks ring 1.0.0" in problems(0, needs.LICENSES, "* ring 0.9.0")
    assert "fiat/LICENSE" in problems(0, needs.LICENSES, "* ring 1.0.0")


def alignment() -> None:
    """A macOS library is rejected if its string table is not aligned."""
    header = mach_o.MAGIC + struct.pack("<7I", 0x01000007, 3, 6, 2, 40, 0, 0)
    version = struct.pack("<4I", 0x24, 16, 0x000A0C00, 0)
    for offset, expected in ((80, []), (84, [True])):
        symbols = struct.pack("<6I", 2, 24, 72, 0, offset, 8)
        found = list(mach_o.complaints(header + version + symbols + bytes(32)))
        assert ["string table" in one for one in found] == expected, found


if __name__ == "__main__":
    archives()
    contents()
    wanted()
    size_and_licenses()
    alignment()
    print("packing: the same files give the same bytes, and what packages contain and need is known")
