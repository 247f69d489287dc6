"""Aligns the string table of an unsigned macOS executable to 8 bytes: ``align_strings.py FILE``.

macOS 27 checks this alignment. The cross build aligns the libraries, but not the command.
"""

from __future__ import annotations

import struct
import sys
from pathlib import Path

LC_SYMTAB, LC_SEGMENT_64 = 0x02, 0x19
HEADER_BYTES, PAGE_BYTES = 32, 4096


def align(data: bytearray) -> None:
    """Inserts padding before the string table, and updates the two load commands that cover it."""
    # Only the last segment remains in this table. That segment is __LINKEDIT.
    commands, offset = {}, HEADER_BYTES
    for _ in range(struct.unpack_from("<I", data, 16)[0]):
        kind, size = struct.unpack_from("<2I", data, offset)
        commands[kind] = offset
        offset += size
    start, length = struct.unpack_from("<2I", data, commands[LC_SYMTAB] + 16)
    padding = -start % 8
    if padding == 0:
        return
    if start + length != len(data):
        sys.exit("cannot align the string table, because a signature or other data follows it")
    data[start:start] = bytes(padding)
    struct.pack_into("<I", data, commands[LC_SYMTAB] + 16, start + padding)
    memory_size, file_offset, file_size = struct.unpack_from("<3Q", data, commands[LC_SEGMENT_64] + 32)
    file_size += padding
    if file_size > memory_size:
        memory_size += PAGE_BYTES
    struct.pack_into("<3Q", data, commands[LC_SEGMENT_64] + 32, memory_size, file_offset, file_size)


if __name__ == "__main__":
    path = Path(sys.argv[1])
    contents = bytearray(path.read_bytes())
    align(contents)
    path.write_bytes(contents)
