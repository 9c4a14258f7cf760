"""Units of size and time, their formatters, and batching by size.

The output of `format_exact_size` and `format_exact_duration` parses to the same value in a
manifest. `format_mib`, `format_size` and `format_duration` round, for display only.
"""

import math
import re
from collections.abc import Callable, Iterable, Iterator

from edge.util.text_utils import pluralise

KIB = 1024
MIB = 1024**2
GIB = 1024**3
MINUTE = 60.0
HOUR = 3600.0
DAY = 86_400.0
SIZE_UNITS = ((GIB, "GiB"), (MIB, "MiB"), (KIB, "KiB"))
TIME_UNITS = ((3600, "h"), (60, "m"), (1, "s"))
DECIMAL_DISPLAY_THRESHOLD = 10  # larger numbers are shown without a decimal
DURATION_PART = r"([0-9]{1,15})(?:\.([0-9]{1,9}))? ?(ms|s|m|h|d|w)"
DURATION_PATTERN = f"(?:{DURATION_PART}){{1,6}}"
MILLISECONDS_BY_UNIT = {
    "ms": 1,
    "s": 1000,
    "m": 60_000,
    "h": 3_600_000,
    "d": 86_400_000,
    "w": 604_800_000,
}


def parse_seconds(text: str) -> float:
    """Return a duration such as ``90m`` or ``1h30m`` in seconds, or raise `ValueError`."""
    if not re.fullmatch(DURATION_PATTERN, text):
        raise ValueError(f"cannot read {text!r} as a duration")
    picoseconds = sum(  # whole numbers keep the sum exact
        int(whole + decimals.ljust(9, "0")) * MILLISECONDS_BY_UNIT[unit]
        for whole, decimals, unit in re.findall(DURATION_PART, text)
    )
    return picoseconds / 1_000_000_000_000


def try_parse_size(text: str) -> int | None:
    """Return a size such as ``1.5GiB`` or ``20 MB`` in bytes, or None for any other text."""
    match = re.fullmatch(r"([0-9]{1,15})(?:\.([0-9]{1,9}))? ?([KMG])(i?)B", text)
    if match is None:
        return None
    whole, decimals, prefix, binary = match.groups("")
    unit: int = (KIB if binary else 1000) ** ("KMG".index(prefix) + 1)
    scale: int = 10 ** len(decimals)
    return int(whole + decimals) * unit // scale


def format_exact_size(count: int) -> str:
    """Format bytes in the largest unit that is exact: ``32MiB``."""
    for unit, name in SIZE_UNITS:
        if count and count % unit == 0:
            return f"{count // unit}{name}"
    return str(count)


def format_exact_duration(seconds: float) -> str:
    """Format seconds in the largest unit that is exact: ``90s``, ``500ms``."""
    for unit, name in TIME_UNITS:
        if seconds and seconds % unit == 0:
            return f"{int(seconds // unit)}{name}"
    thousandths = seconds * 1000
    if seconds and thousandths == int(thousandths):
        return f"{int(thousandths)}ms"
    return f"{format_number(seconds)}s"


def format_number(value: float) -> str:
    """Return a number without a needless ``.0``."""
    return repr(value).removesuffix(".0")


def format_mib(count: int) -> str:
    """Format bytes as rounded MiB: ``0 MiB``, ``3.4 MiB``, ``120 MiB``."""
    mib = count / MIB
    return f"{mib:.1f} MiB" if 0 < mib < DECIMAL_DISPLAY_THRESHOLD else f"{mib:.0f} MiB"


def format_size(count: float) -> str:
    """Format bytes rounded, in a fitting unit: ``3.4 MiB``, ``28 GiB``."""
    for unit, name in SIZE_UNITS:
        if count >= unit:
            amount = count / unit
            return f"{amount:.{int(amount < DECIMAL_DISPLAY_THRESHOLD)}f} {name}"
    return f"{count:.0f} B"


def format_reason_with_restarts(reason: str, restarts: int) -> str:
    """Join the reason why a replica is unhealthy with its restart count."""
    count = pluralise(restarts, "restart") if restarts else ""
    return ", ".join(filter(None, (reason, count)))


def format_duration(seconds: float) -> str:
    """Format seconds rounded, in one or two units: ``42 s``, ``3 min 20 s``."""
    whole = max(0, round(seconds))
    if whole < TIME_UNITS[1][0] * 2:
        return f"{whole} s"
    minutes, rest = divmod(whole, 60)
    if minutes < 60 * 2:
        return f"{minutes} min {rest} s" if rest else f"{minutes} min"
    hours, minutes = divmod(minutes, 60)
    return f"{hours} h {minutes} min" if minutes else f"{hours} h"


def batch_by_size[T](
    items: Iterable[T],
    size_of: Callable[[T], int],
    size_max: int,
    count_max: float = math.inf,
    *,
    separator_size: int = 0,
) -> Iterator[tuple[T, ...]]:
    """Split items, in order, into batches within both limits. An oversized item goes alone."""
    batch: list[T] = []
    room = size_max
    for item in items:
        size = size_of(item)
        if batch and (size > room or len(batch) >= count_max):
            yield tuple(batch)
            batch = []
            room = size_max
        batch.append(item)
        room -= size + separator_size
    if batch:
        yield tuple(batch)
