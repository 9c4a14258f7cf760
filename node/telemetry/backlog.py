"""The bounded backlog of metrics collected while the hub is unreachable.

When it is full, adjacent aggregation windows of a workload are merged, shortest first. Peak values,
such as the highest temperature, are preserved at a lower time resolution. The most important data
is sent first: the device before its workloads, and the newest first.
"""

from collections.abc import Iterable

from msgspec import Struct
from msgspec.structs import replace

from edge.telemetry import aggregation, messages
from edge.telemetry.aggregation import MetricsWindow

DOWNSAMPLE_TARGET_FRACTION = 0.5
"""The fraction of its size limit to which a full metrics backlog is shrunk.

Merging one pair at a time would rewrite the file for every new entry.
"""


class BacklogEntry(Struct, frozen=True):
    """The unsent metrics of one aggregation window, for the device or for one workload."""

    workload: str
    window: MetricsWindow
    is_from_this_run: bool = False
    """Whether the entry was measured since the daemon started, so clock steps apply to it."""

    @property
    def encoded(self) -> bytes:
        """Return the backlog entry's bytes, as sent to the hub and stored on disk."""
        return messages.encode_buffered_metrics(self.workload, self.window)


def size_on_disk(entries: Iterable[BacklogEntry]) -> int:
    """Return the size in bytes of these backlog entries on disk, including separators."""
    return sum(len(each.encoded) + 2 for each in entries)


def downsample(entries: tuple[BacklogEntry, ...], max_bytes: int) -> tuple[BacklogEntry, ...]:
    """Merge adjacent metrics windows until the backlog fits into ``max_bytes``.

    If one window per workload is still too much, the least important are dropped.
    """
    while size_on_disk(entries) > max_bytes:
        fewer = _halve(entries)
        if len(fewer) == len(entries):
            return _most_important(entries, max_bytes)
        entries = fewer
    return entries


def next_to_send(entries: Iterable[BacklogEntry]) -> BacklogEntry | None:
    """Return the backlog entry to send first (device metrics, then newest), or None."""
    return max(entries, key=_importance, default=None)


def shift_timestamps(entries: Iterable[BacklogEntry], seconds: float) -> tuple[BacklogEntry, ...]:
    """Correct the timestamps of metrics buffered since the daemon started, after a clock step."""
    shift = aggregation.shift_window_time
    return tuple(
        replace(e, window=shift(e.window, seconds)) if e.is_from_this_run else e for e in entries
    )


def _importance(entry: BacklogEntry) -> tuple[bool, float, str]:
    return not entry.workload, entry.window.at, entry.workload


def _most_important(entries: tuple[BacklogEntry, ...], max_bytes: int) -> tuple[BacklogEntry, ...]:
    selected = []
    room = max_bytes
    for entry in sorted(entries, key=_importance, reverse=True):
        if (needed := size_on_disk([entry])) <= room:
            selected.append(entry)
            room -= needed
    return tuple(selected)


def _halve(entries: tuple[BacklogEntry, ...]) -> tuple[BacklogEntry, ...]:
    """Shrink the backlog by merging short adjacent windows of the workloads with most entries."""
    by_workload: dict[str, list[BacklogEntry]] = {}
    for entry in entries:
        by_workload.setdefault(entry.workload, []).append(entry)
    longest = max(map(len, by_workload.values()))
    merged: list[BacklogEntry] = []
    for series in by_workload.values():
        merged += _merge_pairs(series) if 2 * len(series) > longest else series
    return tuple(merged)


def _merge_pairs(series: list[BacklogEntry]) -> list[BacklogEntry]:
    """Merge adjacent pairs of metrics windows whose combined duration is at most the median."""
    pairs = list(zip(series[::2], series[1::2], strict=False))
    if not pairs:
        return series
    lengths = sorted(a.window.lasts + b.window.lasts for a, b in pairs)
    median = lengths[len(lengths) // 2]
    merged: list[BacklogEntry] = []
    for early, late in pairs:
        if early.window.lasts + late.window.lasts > median:
            merged += [early, late]
            continue
        both = aggregation.merge_windows(early.window, late.window)
        merged.append(BacklogEntry(late.workload, both, late.is_from_this_run))
    return merged + series[2 * len(pairs) :]
