"""Compresses wheels and npm packages anew, into smaller ordinary archives: ``squeeze.py FILE…``."""

from __future__ import annotations

import gzip
import sys
import zipfile
from pathlib import Path

import zopfli

#: More rounds take minutes and save next to nothing.
ROUNDS = 2


def squeeze_wheel(path: Path) -> None:
    """Keeps the order, times and modes of its files."""
    with zipfile.ZipFile(path) as wheel:
        files = [(entry, wheel.read(entry)) for entry in wheel.infolist()]
    with zopfli.ZipFile(path, "w", iterations=ROUNDS, block_splitting_max=0) as squeezed:
        for entry, data in files:
            squeezed.writestr(entry, data)


def squeeze_tarball(path: Path) -> None:
    """Keeps the archive inside as it is."""
    packer = zopfli.ZopfliCompressor(
        zopfli.ZOPFLI_FORMAT_GZIP, iterations=ROUNDS, block_splitting_max=0
    )
    path.write_bytes(packer.compress(gzip.decompress(path.read_bytes())) + packer.flush())


if __name__ == "__main__":
    for package in map(Path, sys.argv[1:]):
        (squeeze_wheel if package.suffix == ".whl" else squeeze_tarball)(package)
