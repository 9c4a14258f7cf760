"""Formats times and durations for the dashboard, in the hub's time zone or a site's."""

from datetime import UTC, datetime, timedelta, timezone, tzinfo
from zoneinfo import ZoneInfo

from msgspec import Struct

from edge.util.units import DAY, HOUR, MINUTE

SHOW_AS_SECONDS_BELOW = 120.0
"""Durations shorter than this many seconds are shown in seconds instead of minutes."""


class TimeFormatter(Struct, frozen=True, kw_only=True):
    """Formats Unix times relative to ``now``, the time at which a page renders."""

    now: float
    zone: tzinfo = UTC

    @property
    def zone_name(self) -> str:
        """Return a name like ``Europe/Berlin`` or ``UTC+05:30``; abbreviations are ambiguous."""
        if isinstance(self.zone, ZoneInfo):
            return self.zone.key
        return str(timezone(timedelta(seconds=self.utc_offset(self.now))))

    def utc_offset(self, at: float) -> int:
        """Return the seconds by which the time zone is ahead of UTC at a time."""
        offset = self._local(at).utcoffset()
        return int(offset.total_seconds()) if offset else 0

    def from_local(self, seconds: int) -> float:
        """Convert the seconds since midnight of 1 January 1970 on a local clock to a Unix time."""
        return datetime.fromtimestamp(seconds, UTC).replace(tzinfo=self.zone).timestamp()

    def date_and_time(self, at: float) -> str:
        """Format a Unix time as ``2 Dec, 14:02``."""
        return f"{self.short_date(at)}, {self._local(at):%H:%M}"

    def axis_label(self, at: float) -> str:
        """Format a Unix time as ``14:02``, or as ``2 Dec`` at midnight."""
        local = self._local(at)
        return f"{local:%H:%M}" if local.hour or local.minute else f"{local.day} {local:%b}"

    def iso(self, at: float) -> str:
        """Return a time in ISO 8601 format, in the hub's time zone."""
        return f"{self._local(at):%Y-%m-%dT%H:%M:%S}"

    def short_time(self, at: float) -> str:
        """Format a Unix time as ``14:02``, or as a date if it is not today; "" for 0."""
        if not at:
            return ""
        return f"{self._local(at):%H:%M}" if self.is_today(at) else self.short_date(at)

    def exact_time(self, at: float) -> str:
        """Format a Unix time as ``14:02:07``, with the date if it is not today; "" for 0."""
        if not at:
            return ""
        day = "" if self.is_today(at) else f"{self.short_date(at)}, "
        return f"{day}{self._local(at):%H:%M:%S}"

    def minute_time(self, at: float) -> str:
        """Format a Unix time as ``14:02``, with the date if it is not today; "" for 0."""
        return self.exact_time(at).rpartition(":")[0]

    def duration(self, seconds: float) -> str:
        """Format a duration; for use in templates."""
        return format_duration(seconds) if seconds >= 1 else "under 1 s"

    def short_date(self, at: float) -> str:
        """Format a Unix time as ``2 Dec``, with the year if it is not the current one."""
        local = self._local(at)
        today = self._local(self.now)
        year = "" if local.year == today.year else f" {local.year}"
        return f"{local.day} {local:%b}{year}"

    def long_date(self, at: float) -> str:
        """Format a Unix time as ``Thursday, 17 December``."""
        local = self._local(at)
        return f"{local:%A}, {local.day} {local:%B}"

    def age(self, at: float) -> str:
        """Format the age of a time; a time in the future counts as now."""
        return format_duration(max(0.0, self.now - at))

    def is_today(self, at: float) -> bool:
        return self._local(at).date() == self._local(self.now).date()

    def _local(self, at: float) -> datetime:
        return datetime.fromtimestamp(at, self.zone)


def format_duration(seconds: float) -> str:
    """Format a duration in seconds, minutes, hours or days."""
    if seconds < SHOW_AS_SECONDS_BELOW:
        return f"{seconds:.0f} s"
    if seconds < 2 * HOUR:
        return f"{seconds / MINUTE:.0f} min"
    if seconds < 2 * DAY:
        return f"{seconds / HOUR:.0f} h"
    return f"{seconds / DAY:.0f} days"
