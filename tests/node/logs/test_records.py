"""Parsing of conmon's log format."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from node.logs import records
from node.logs.records import ContainerLogRecord

AT = 1767322985_123456789
STAMP = b"2026-01-02T03:03:05.123456789+00:00"


def test_parses_time_and_text_with_its_spaces():
    line = STAMP + b" stdout F listening on  :80"
    assert records.parse_record(line) == ContainerLogRecord(AT, b"listening on  :80")


def test_parses_a_timestamp_with_a_utc_offset():
    assert records.parse_timestamp(b"2026-01-02T04:03:05.123456789+01:00") == AT


def test_parses_partial_lines_and_stderr():
    result = records.parse_record(STAMP + b" stderr P loading")
    assert result == ContainerLogRecord(AT, b"loading", is_error=True, is_end=False)


@pytest.mark.parametrize(
    "line",
    [b"", b"\0" * 99, STAMP, STAMP + b" stdout X y", b"9999999 stdout F x",
     b"2026-13-02T03:03:05.123456789+00:00 stdout F x",
     b"2026-01-02T03:03:05.x+00:00 stdout F x"],
)  # fmt: skip
def test_ignores_damaged_records(line):
    assert records.parse_record(line) is None


@given(st.binary(max_size=200))
def test_arbitrary_bytes_never_raise(line):
    records.parse_record(line)


def test_formatted_records_can_be_parsed():
    line = records.format_record(1767322985.5, "started web/web.1").rstrip(b"\n")
    result = records.parse_record(line)
    assert result == ContainerLogRecord(1767322985_500000000, b"started web/web.1")


def log(*lines: bytes) -> bytes:
    """Return records, each with ``F`` or ``P`` in front of its text."""
    return b"".join(STAMP + b" stdout " + line + b"\n" for line in lines)


def test_finds_the_last_lines():
    content = log(b"F one", b"F two", b"F three")
    at, result = records.find_last_lines(content, 2)
    assert (content[at:], result) == (log(b"F two", b"F three"), 2)


def test_partial_records_count_with_their_line():
    content = log(b"F one", b"P tw", b"F o", b"P thr")
    at, result = records.find_last_lines(content, 1)
    assert (content[at:], result) == (log(b"P tw", b"F o", b"P thr"), 1)


def test_returns_offset_zero_if_there_are_fewer_lines():
    assert records.find_last_lines(log(b"F one"), 5) == (0, 1)


@pytest.mark.parametrize("torn", [b"", STAMP[:9], STAMP + b" stdout F half a li"])
def test_first_record_after_a_power_cut_is_kept(torn):
    line = torn + bytes(3000) + STAMP + b" stdout F started\0ok"
    assert records.parse_record(line) == ContainerLogRecord(AT, b"started\0ok")
