"""Lines as a container's monitor writes them."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from node.logs import records
from node.logs.records import ContainerLogRecord

AT = 1767322985_123456789
STAMP = b"2026-01-02T03:03:05.123456789+00:00"


def test_a_record_is_a_time_a_stream_and_a_line():
    """Blanks belong to the line."""
    line = STAMP + b" stdout F listening on  :80"
    assert records.parse_record(line) == ContainerLogRecord(AT, b"listening on  :80")


def test_a_device_may_have_a_time_zone():
    """The monitor writes the local time."""
    assert records.parse_timestamp(b"2026-01-02T04:03:05.123456789+01:00") == AT


def test_a_part_of_a_line_is_told_apart():
    """And so is what goes to stderr."""
    found = records.parse_record(STAMP + b" stderr P loading")
    assert found == ContainerLogRecord(AT, b"loading", is_error=True, is_end=False)


@pytest.mark.parametrize(
    "line",
    [b"", b"\0" * 99, STAMP, STAMP + b" stdout X y", b"9999999 stdout F x",
     b"2026-13-02T03:03:05.123456789+00:00 stdout F x",
     b"2026-01-02T03:03:05.x+00:00 stdout F x"],
)  # fmt: skip
def test_what_a_power_cut_left_is_no_record(line):
    """Half a line, zeros, another file."""
    assert records.parse_record(line) is None


@given(st.binary(max_size=200))
def test_any_bytes_can_be_read(line):
    """A workload writes what it likes; a disk reads back what it likes."""
    records.parse_record(line)


def test_records_of_our_own_are_read_like_others():
    """The device's events stand among the lines of containers."""
    line = records.format_record(1767322985.5, "started web/web.1").rstrip(b"\n")
    found = records.parse_record(line)
    assert found == ContainerLogRecord(1767322985_500000000, b"started web/web.1")


def log(*lines: bytes) -> bytes:
    """Return records, each with ``F`` or ``P`` in front of its text."""
    return b"".join(STAMP + b" stdout " + line + b"\n" for line in lines)


def test_the_last_lines_are_found_from_behind():
    """A log has many more than anybody reads."""
    content = log(b"F one", b"F two", b"F three")
    at, found = records.find_last_lines(content, 2)
    assert (content[at:], found) == (log(b"F two", b"F three"), 2)


def test_parts_count_as_the_line_they_are_of():
    """Also those of a line that has not ended yet."""
    content = log(b"F one", b"P tw", b"F o", b"P thr")
    at, found = records.find_last_lines(content, 1)
    assert (content[at:], found) == (log(b"P tw", b"F o", b"P thr"), 1)


def test_fewer_lines_than_asked_for_begin_at_the_start():
    """There may be more in an older file."""
    assert records.find_last_lines(log(b"F one"), 5) == (0, 1)
