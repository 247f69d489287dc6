"""Reads text and tables in the formats that editors and spreadsheets export."""

from __future__ import annotations

import csv
import io
import json
import re
from collections.abc import Collection, Iterator

SEPARATORS = ",;\t|"
FIRST_ROWS = 20
"""The number of rows to search for the header, which can be below a title."""


class NotReadableError(ValueError):
    """The file is not valid text or not a valid table."""

    def __init__(self, line: int, message: str):
        super().__init__(message)
        self.line = line


def decoded(data: bytes) -> str:
    """Decodes a file in UTF-8 or UTF-16, with or without a byte-order mark."""
    try:
        return data.decode(json.detect_encoding(data))
    except UnicodeDecodeError as error:
        line = error.object[: error.start].count(b"\n") + 1
        advice = "Save the file as UTF-8 text, or a workbook's sheet as CSV"
        raise NotReadableError(line, f"invalid {error.encoding.upper()}. {advice}") from error


def table(text: str, names: Collection[str]) -> Iterator[tuple[int, dict[str, str]]]:
    """Yields each data row as (line number, cells by column name). `names` identifies the header.

    Skips empty rows, empty cells and any rows above the header.
    """
    separator, above = _header(text, names)
    reader = csv.reader(io.StringIO(text, newline=""), delimiter=separator, strict=True)
    header: list[str] | None = None
    try:
        for cells in reader:
            row = [cell.strip() for cell in cells]
            if reader.line_num <= above or not any(row):
                continue
            if header is None:
                header = [_plain(name) for name in row]
                twice = next((name for name in header if name and header.count(name) > 1), None)
                if twice:
                    raise NotReadableError(reader.line_num, f"duplicate column {twice}")
                continue
            stray = next((cell for name, cell in _pairs(header, row) if cell and not name), None)
            if stray:
                message = f"value {stray!r} is in a column without a header"
                raise NotReadableError(reader.line_num, message)
            yield reader.line_num, {name: cell for name, cell in _pairs(header, row) if cell}
    except csv.Error as error:
        raise NotReadableError(reader.line_num, f"malformed CSV row: {error}") from error


def whole_number(cell: str) -> int | str:
    """Parses an integer formatted by a spreadsheet. Returns the cell unchanged if that fails.

    `1,234` and `1.234` are not parsed, because their value depends on the locale.
    """
    if re.fullmatch(
        r"\d{1,3}([ '\u2019\u00a0\u202f]\d{3})+|\d{1,3}(,\d{3}){2,}|\d{1,3}(\.\d{3}){2,}", cell
    ):
        cell = re.sub(r"\D", "", cell)
    whole = re.fullmatch(r"(\d{1,12})([.,]0{1,2})?", cell)
    return int(whole[1]) if whole else cell


def _header(text: str, names: Collection[str]) -> tuple[str, int]:
    """Returns the separator and the number of lines above the header."""
    lines = io.StringIO(text, newline="")
    best = (0, ",", 0)
    for above, line in zip(range(FIRST_ROWS), lines, strict=False):
        for separator in SEPARATORS:
            found = {_plain(cell.strip(" \t\r\n\"'")) for cell in line.split(separator)}
            count = len(found.intersection(names))
            if count > best[0]:
                best = (count, separator, above)
    return best[1:]


def _plain(name: str) -> str:
    """Normalizes a column name. For example, `Amount (cents)` becomes `amount_cents`."""
    return re.sub(r"[\W_]+", "_", name.casefold()).strip("_")


def _pairs(header: list[str], row: list[str]) -> Iterator[tuple[str, str]]:
    """Pairs each cell with its column name, which can be empty."""
    names = header + [""] * (len(row) - len(header))
    return zip(names, row, strict=False)
