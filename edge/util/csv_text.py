"""Writes CSV in which no text can become a spreadsheet formula, and reads such text back."""

import csv
import io
import re
from collections.abc import Iterable

from edge.util.text_utils import replace_unprintable
from edge.util.units import format_number

_CELL_START = r"(^|;)"
"""In many locales, a semicolon starts a new cell."""
_FORMULA_AHEAD = r"""(?=[\s"']*+[-+=@])"""
"""Text that already has an apostrophe gets another one, so that `unescape_formula` is exact."""
_FORMULA = re.compile(_CELL_START + _FORMULA_AHEAD)
_ESCAPED_FORMULA = re.compile(f"{_CELL_START}'{_FORMULA_AHEAD}")
_NEGATIVE_NUMBER = re.compile(r"-[0-9]+(?:[.,][0-9]+)?")


def format_csv(lines: Iterable[Iterable[str | float | None]]) -> str:
    """Format CSV lines. Text that a spreadsheet would run as a formula gets an apostrophe."""
    output = io.StringIO()
    csv.writer(output, lineterminator="\n").writerows(map(_format_cell, each) for each in lines)
    return output.getvalue()


def unescape_formula(cell: str) -> str:
    """Remove the apostrophes that `format_csv` has added to a cell."""
    return _ESCAPED_FORMULA.sub(r"\1", cell)


def _format_cell(value: str | float | None) -> str:
    if value is None:
        return ""
    if isinstance(value, str):
        if _NEGATIVE_NUMBER.fullmatch(value):
            return value
        return _FORMULA.sub(r"\1'", replace_unprintable(value))
    return str(value).lower() if isinstance(value, bool) else format_number(value)
