"""Reads a table from a CSV file as Excel or LibreOffice saves it.

Rows are numbered as in the spreadsheet: a cell with line breaks is in one row, and a ``sep=`` line
is in none.
"""

import csv
import io
import re
from collections.abc import Iterator
from contextlib import suppress
from itertools import islice
from string import ascii_uppercase

from msgspec import Struct

from edge.util import csv_text
from edge.util.text_utils import decode_text

SEPARATORS = ",;\t"
HEADER_ROW_MAX = 50  # leaves room for a title and notes
COLUMNS_MAX = 16_384  # as in Excel
WORKBOOK_SIGNATURES = (b"PK\x03\x04", b"\xd0\xcf\x11\xe0")
"""The first bytes of .xlsx and .ods files, and of .xls files."""
SAVE_ADVICE = 'in Excel, save it as "CSV UTF-8"; in LibreOffice, as "Text CSV" with Unicode (UTF-8)'
_SEPARATOR_LINE = re.compile(r'(?i)"?sep=(?P<separator>[^"\r\n])"?[,;\t]*(?:\r\n?|\n)')


class SheetRow(Struct, frozen=True, kw_only=True, gc=False):
    """A row's cells, without surrounding spaces and without the empty cells at its end."""

    number: int
    cells: tuple[str, ...]

    def cell(self, index: int) -> str:
        return self.cells[index] if index < len(self.cells) else ""


def read_table(content: bytes, key_column: str, rows_max: int) -> tuple[SheetRow, list[SheetRow]]:
    """Return the header, which has ``key_column``, and the rows below it that are not empty.

    Raises `ValueError` with the cause and the remedy.
    """
    text = _decode(content)
    separators = SEPARATORS
    if declared := _SEPARATOR_LINE.match(text):
        separators = declared["separator"]
        text = text[declared.end() :]
    separator, header = _find_header(text, separators, key_column)
    body = (row for row in _read_rows(text, separator) if row.number > header.number)
    rows = list(islice(body, rows_max + 1))
    if len(rows) > rows_max:
        raise ValueError(f"it has more than {rows_max} rows; split it into several files")
    return header, rows


def column_letter(index: int) -> str:
    """Return a spreadsheet's name for a column: A for 0, AA for 26."""
    higher, lowest = divmod(index, len(ascii_uppercase))
    return (column_letter(higher - 1) if higher else "") + ascii_uppercase[lowest]


def _decode(content: bytes) -> str:
    if content.startswith(WORKBOOK_SIGNATURES):
        raise ValueError(f"it is a workbook, not a CSV file; {SAVE_ADVICE}")
    try:
        text = decode_text(content)
    except ValueError as error:
        raise ValueError(f"{error} ({SAVE_ADVICE})") from error
    if "\0" in text:
        raise ValueError(f"it is not UTF-8 text; {SAVE_ADVICE}")
    return text


def _find_header(text: str, separators: str, key_column: str) -> tuple[str, SheetRow]:
    """Return the separator and the header: the first of the fullest rows with ``key_column``.

    The text of the other rows never decides, since it may be full of commas and semicolons.
    """
    candidates: list[tuple[str, SheetRow]] = []
    for separator in separators:
        rows = islice(_read_rows(text, separator, is_strict=False), HEADER_ROW_MAX)
        with suppress(ValueError):  # raised again later, if this is the file's separator
            candidates.extend((separator, e) for e in rows if key_column in map(str.lower, e.cells))
    if not candidates:
        advice = "add it to the header, and separate cells with commas, semicolons or tabs"
        raise ValueError(f"it has no column named {key_column!r}; {advice}")
    return min(candidates, key=lambda e: (-sum(map(bool, e[1].cells)), e[1].number))


def _read_rows(text: str, separator: str, *, is_strict: bool = True) -> Iterator[SheetRow]:
    """Yield the rows that are not empty. Unless ``is_strict``, an unclosed quote is no error."""
    lines = io.StringIO(text, newline=None)  # a line break in a cell becomes LF too
    reader = csv.reader(lines, delimiter=separator, skipinitialspace=True, strict=is_strict)
    number = 0
    try:
        for number, record in enumerate(reader, start=1):
            if len(record) > COLUMNS_MAX:
                raise ValueError(f"row {number} has more than {COLUMNS_MAX} columns")
            cells = [each.strip() for each in record] if any(record) else []
            while cells and not cells[-1]:
                cells.pop()
            if cells:
                yield SheetRow(number=number, cells=tuple(map(csv_text.unescape_formula, cells)))
    except csv.Error as error:
        advice = "check its quotation marks, or save the file again from the spreadsheet"
        raise ValueError(f"row {number + 1} is not valid CSV ({error}); {advice}") from error
