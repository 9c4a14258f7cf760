"""Times as people read them: by the hub's clock, and no longer than needed."""

from datetime import UTC, datetime, tzinfo

from msgspec import Struct

MINUTE, HOUR, DAY = 60.0, 3600.0, 86_400.0
SOON = 120.0
"""Seconds up to which seconds are told."""


class HubClock(Struct, frozen=True, kw_only=True):
    """The moment a page is made for; instants are seconds since the epoch."""

    now: float
    zone: tzinfo = UTC

    def iso(self, at: float) -> str:
        """Return an instant for machines, in the hub's own time."""
        return f"{self._local(at):%Y-%m-%dT%H:%M:%S}"

    def short(self, at: float) -> str:
        """Return ``14:02``, or the day if it was another one; "" for never."""
        if not at:
            return ""
        there, here = self._local(at), self._local(self.now)
        return f"{there:%H:%M}" if there.date() == here.date() else self.day(at)

    def exact(self, at: float) -> str:
        """Return ``14:02:07``, with the day if it was another one; "" for never."""
        if not at:
            return ""
        there, here = self._local(at), self._local(self.now)
        day = "" if there.date() == here.date() else f"{self.day(at)}, "
        return f"{day}{there:%H:%M:%S}"

    def minute(self, at: float) -> str:
        """Return ``14:02``, with the day if it is another one; "" for never."""
        return self.exact(at).rpartition(":")[0]

    def took(self, seconds: float) -> str:
        """Return how long something lasted, for templates."""
        return lasted(seconds) if seconds >= 1 else "under 1 s"

    def day(self, at: float) -> str:
        """Return ``2 Dec``, with the year if it is another one."""
        there, here = self._local(at), self._local(self.now)
        year = "" if there.year == here.year else f" {there.year}"
        return f"{there.day} {there:%b}{year}"

    def date(self, at: float) -> str:
        """Return ``Thursday, 17 December``."""
        there = self._local(at)
        return f"{there:%A}, {there.day} {there:%B}"

    def ago(self, at: float) -> str:
        """Return how long ago something was; what is yet to come is now."""
        return lasted(max(0.0, self.now - at))

    def is_today(self, at: float) -> bool:
        """Return whether something was on this day."""
        return self._local(at).date() == self._local(self.now).date()

    def _local(self, at: float) -> datetime:
        return datetime.fromtimestamp(at, self.zone)


def lasted(seconds: float) -> str:
    """Return a stretch of time in the unit that people would use."""
    if seconds < SOON:
        return f"{seconds:.0f} s"
    if seconds < 2 * HOUR:
        return f"{seconds / MINUTE:.0f} min"
    if seconds < 2 * DAY:
        return f"{seconds / HOUR:.0f} h"
    return f"{seconds / DAY:.0f} days"
