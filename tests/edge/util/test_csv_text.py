"""CSV that a spreadsheet cannot run, and that reads back as it was written."""

import csv

import pytest
from hypothesis import given
from hypothesis import strategies as st

from edge.util.csv_text import format_csv, unescape_formula


@given(st.text("'\";,=+-@ 1a"))
def test_every_text_is_read_back_as_it_was_written(text: str) -> None:
    ((_, cell),) = csv.reader(format_csv([("x", text)]).splitlines())
    assert unescape_formula(cell) == text


@pytest.mark.parametrize("text", ["-18", "-18.5", "-18,5"])
def test_a_negative_number_in_a_text_stays_a_number(text: str) -> None:
    assert list(csv.reader(format_csv([("x", text)]).splitlines())) == [["x", text]]


@pytest.mark.parametrize("text", ["-1+2", "-18;=A1", "=A1", " @SUM(A1)", "+49 30 1"])
def test_other_text_with_a_sign_is_escaped(text: str) -> None:
    ((_, cell),) = csv.reader(format_csv([("x", text)]).splitlines())
    assert cell.startswith("'")
