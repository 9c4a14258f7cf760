"""The bounded backlog of metrics collected while the hub is unreachable.

When it is full, adjacent aggregation windows of a workload are merged, shortest first.
After a week it still has the highest temperature and the fullest disk, with less
precise times. The most important data is sent first: the device before its workloads,
and the newest first.
"""

from collections.abc import Iterable

from msgspec import Struct
from msgspec.structs import replace

from edge.telemetry import messages, stretches
from edge.telemetry.stretches import Stretch

THIN_TO = 0.5
"""Fraction of the limit to shrink to when full.

Merging one pair at a time would rewrite the file for every new entry.
"""


class Entry(Struct, frozen=True):
    """One aggregation window of the device, or of a ``deployment/workload``."""

    workload: str
    stretch: Stretch
    is_own: bool = False
    """Whether this daemon process measured it, so that its time is by this clock."""

    @property
    def line(self) -> bytes:
        """Return the entry as it is sent and stored."""
        return messages.write_past(self.workload, self.stretch)


def size(entries: Iterable[Entry]) -> int:
    """Return the entries' bytes on disk, each with an empty line before it."""
    return sum(len(each.line) + 2 for each in entries)


def thinned(entries: tuple[Entry, ...], max_bytes: int) -> tuple[Entry, ...]:
    """Merge entries until they cover the same time within the size limit.

    If one window per workload is still too much, the least important are dropped.
    """
    while size(entries) > max_bytes:
        fewer = _halve(entries)
        if len(fewer) == len(entries):
            return _most_important(entries, max_bytes)
        entries = fewer
    return entries


def first(entries: Iterable[Entry]) -> Entry | None:
    """Return the most important entry, or None if there is none."""
    return max(entries, key=_importance, default=None)


def moved(entries: Iterable[Entry], seconds: float) -> tuple[Entry, ...]:
    """Correct the times of this process's entries after a clock step."""
    return tuple(
        replace(each, stretch=stretches.moved(each.stretch, seconds))
        if each.is_own
        else each
        for each in entries
    )


def _importance(entry: Entry) -> tuple[bool, float, str]:
    return not entry.workload, entry.stretch.at, entry.workload


def _most_important(entries: tuple[Entry, ...], max_bytes: int) -> tuple[Entry, ...]:
    kept, room = [], max_bytes
    for entry in sorted(entries, key=_importance, reverse=True):
        if (needed := size([entry])) <= room:
            kept.append(entry)
            room -= needed
    return tuple(kept)


def _halve(entries: tuple[Entry, ...]) -> tuple[Entry, ...]:
    """Merge the shorter adjacent windows of the workloads with the most entries."""
    by_workload: dict[str, list[Entry]] = {}
    for entry in entries:
        by_workload.setdefault(entry.workload, []).append(entry)
    longest = max(map(len, by_workload.values()))
    merged: list[Entry] = []
    for series in by_workload.values():
        merged += _merge_pairs(series) if 2 * len(series) > longest else series
    return tuple(merged)


def _merge_pairs(series: list[Entry]) -> list[Entry]:
    """Merge the pairs whose combined length is at most the median."""
    pairs = list(zip(series[::2], series[1::2], strict=False))
    if not pairs:
        return series
    lengths = sorted(a.stretch.lasts + b.stretch.lasts for a, b in pairs)
    median = lengths[len(lengths) // 2]
    merged: list[Entry] = []
    for early, late in pairs:
        if early.stretch.lasts + late.stretch.lasts > median:
            merged += [early, late]
            continue
        both = stretches.joined(early.stretch, late.stretch)
        merged.append(Entry(late.workload, both, late.is_own))
    return merged + series[2 * len(pairs) :]
