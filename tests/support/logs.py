"""Builds container logs in conmon's format, with one line per second from the epoch."""

from collections.abc import Iterable

from node.logs import records


def line(at: float, text: str) -> bytes:
    """Return one record."""
    return records.format_record(at, text)


def lines(numbers: Iterable[int]) -> bytes:
    """Return one record per number, used as both its timestamp and its text."""
    return b"".join(line(number, str(number)) for number in numbers)


def texts(content: bytes) -> list[str]:
    """Return the text of each record."""
    found = map(records.parse_record, content.splitlines())
    return [each.text.decode() for each in found if each]
