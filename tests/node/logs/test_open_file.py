"""Places in one file of a log."""

import os

import pytest

from node.logs.open_file import READ_SIZE, OpenLogFile
from node.logs.records import NANOS_PER_SECOND
from tests.support.logs import line, lines, texts


@pytest.fixture
def opened(tmp_path):
    """Return a function that writes a file and opens it."""
    numbers = []

    def make(content: bytes) -> OpenLogFile:
        path = tmp_path / "log"
        path.write_bytes(content)
        numbers.append(os.open(path, os.O_RDONLY))
        return OpenLogFile(numbers[-1])

    yield make
    for number in numbers:
        os.close(number)


def everything(file: OpenLogFile) -> bytes:
    """Read to the end."""
    return b"".join(iter(lambda: file.read(READ_SIZE), b""))


@pytest.mark.parametrize("count", [0, 1, 7, 5_000, 9_999])
def test_the_last_lines_are_found_in_a_large_file(opened, count):
    """However many blocks they take."""
    file = opened(lines(range(10_000)))
    assert file.skip_to_last(count) == (True, count)
    assert texts(everything(file)) == [str(n) for n in range(10_000 - count, 10_000)]


def test_a_file_may_have_fewer(opened):
    """Then the one before it has the rest."""
    file = opened(lines(range(10)))
    assert file.skip_to_last(11) == (False, 10)
    assert len(texts(everything(file))) == 10


@pytest.mark.parametrize("second", [0, 1, 4_321, 9_999])
def test_lines_since_a_time_are_found_in_a_large_file(opened, second):
    """Each line is a second younger than the one before."""
    file = opened(lines(range(10_000)))
    assert not file.skip_before(second * NANOS_PER_SECOND)
    assert texts(everything(file))[0] == str(second)


def test_a_file_may_be_older_as_a_whole(opened):
    """Nothing of it is wanted."""
    file = opened(lines(range(10)))
    assert file.skip_before(11 * NANOS_PER_SECOND)
    assert everything(file) == b""


def test_a_line_that_is_being_written_waits(opened, tmp_path):
    """Half of it would be no record."""
    file = opened(line(1, "one") + line(2, "two")[:-2])
    assert texts(file.read(READ_SIZE)) == ["one"]
    with (tmp_path / "log").open("ab") as log:
        log.write(b"o\n")
    assert texts(file.read(READ_SIZE)) == ["two"]


def test_zeros_of_a_power_cut_hold_up_nothing(opened):
    """A disk may bring back a file of the right size without its content."""
    file = opened(line(1, "one") + bytes(300_000) + b"\n" + line(2, "two"))
    assert file.skip_to_last(1)[1] == 1
    assert texts(everything(file)) == ["two"]
    file.offset = 0
    assert texts(everything(file)) == ["one", "two"]
    assert not OpenLogFile(file.fd).skip_before(2 * NANOS_PER_SECOND)


def test_a_mark_is_a_place_in_this_file_alone(opened):
    """Another file begins at another time."""
    file = opened(line(1, "one") + line(2, "two"))
    file.read(len(line(1, "one")) + 5)
    mark = file.mark
    assert texts(everything(file)) == ["two"]
    assert file.resume(mark)
    assert texts(everything(file)) == ["two"]
    other = opened(line(5, "five"))
    assert not any(map(other.resume, (mark, "", "x", "x y", mark[:-1] + "-1")))
