"""Keeps a neighbour's data known while a layout switch renames its unit.

The neighbour withdraws its gossip entries and announces others. Each entry travels alone, so the
withdrawal may arrive first. The volumes would then look new, and a replica would start empty.
"""

from collections.abc import Callable, Iterable, Sequence

from msgspec import Struct, field

from node.replication.model.models import Unit
from node.replication.model.notices import NOTICE_TIMEOUT, Announcement

type EntryKey = tuple[str, str]
"""A device's ID, and the key of one of its units."""


class RenamedNotices(Struct):
    """Remembers withdrawn announcements until their successors have arrived."""

    _last: dict[EntryKey, Announcement] = field(default_factory=dict)
    _withdrawn: dict[EntryKey, tuple[Announcement, float]] = field(default_factory=dict)
    """Each with the time at which it is forgotten."""

    def complete(
        self, current: Sequence[Announcement], find_units: Callable[[], Iterable[Unit]], now: float
    ) -> tuple[Announcement, ...]:
        """Return the ``current`` announcements, and the withdrawn ones of renamed units."""
        whole = {(each.device, each.key): each for each in current if each.details.volumes}
        for key in self._last.keys() - whole.keys():
            self._withdrawn[key] = (self._last[key], now + NOTICE_TIMEOUT)
        self._last = {key: each for key, each in whole.items() if each.notice.role != "none"}
        self._withdrawn = {
            key: (old, until)
            for key, (old, until) in self._withdrawn.items()
            if now < until and key not in whole and not _has_successor(old, current)
        }
        if not self._withdrawn:
            return tuple(current)
        units = list(find_units())
        kept = {
            key: old
            for key, (old, _) in sorted(self._withdrawn.items())
            if any(old.is_about(unit) and old.key != unit.key for unit in units)
        }
        return (*(each for each in current if (each.device, each.key) not in kept), *kept.values())


def _has_successor(old: Announcement, current: Iterable[Announcement]) -> bool:
    own = (each for each in current if each.device == old.device and each.notice.role != "none")
    return {volume for each in own for volume in each.details.volumes} >= {*old.details.volumes}
