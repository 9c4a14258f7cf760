"""Logs as a container's monitor writes them, a line a second from 1970 on."""

from collections.abc import Iterable

from node.logs import records


def line(at: float, text: str) -> bytes:
    """Return one record."""
    return records.format_record(at, text)


def lines(numbers: Iterable[int]) -> bytes:
    """Return a record for each second, which says its number."""
    return b"".join(line(number, str(number)) for number in numbers)


def texts(content: bytes) -> list[str]:
    """Return what the records say."""
    found = map(records.parse_record, content.splitlines())
    return [each.text.decode() for each in found if each]
