"""The time of readings: the time since boot, plus an offset from NTP or from the hub.

Until either is available the offset is an estimate, and readings carry the name of their boot, so
that their times can be corrected later.
"""

from collections.abc import Callable

from msgspec import Struct

from edge.telemetry.series import READING_AGE_MAX, READING_LEAD_MAX

PLAUSIBLE_TIME_MIN = 1_735_689_600.0  # the year 2025; an earlier clock has not been set
PLAUSIBLE_TIME_MAX = 2.0**32
HUB_TIME_TOLERANCE = 1.0
"""Seconds by which the hub's time may differ before the offset follows it."""


class ClockSources(Struct, frozen=True, kw_only=True):
    """The device's clocks."""

    boot_id: str
    uptime: Callable[[], float]
    wall: Callable[[], float]
    is_synchronised: Callable[[], bool]
    time_floor: Callable[[], float]
    """Returns the newest time in any signed document."""


class BootTime(Struct, kw_only=True):
    """When the device booted, in seconds since the epoch."""

    name: str
    estimate: float
    known: float | None = None


class ReadingClock(Struct):
    """A clock that is right even if the device's wall clock is not."""

    sources: ClockSources
    boot: BootTime

    @property
    def is_known(self) -> bool:
        return self.boot.known is not None

    def now(self) -> float:
        """Return the seconds since the epoch, which are an estimate unless `is_known`."""
        return self.sources.uptime() + (self.boot.known or self.boot.estimate)

    def follow_wall_clock(self) -> bool:
        """Use the wall clock if it is synchronised; return whether it is."""
        wall = self.sources.wall()
        if not _is_plausible(wall) or not self.sources.is_synchronised():
            return False
        self.boot.known = wall - self.sources.uptime()
        return True

    def follow_hub(self, hub_time: float, sent_at: float) -> None:
        """Use the time in the hub's answer to a message that was sent at uptime ``sent_at``."""
        if self.follow_wall_clock() or not _is_plausible(hub_time):
            return
        earliest = hub_time - self.sources.uptime()
        known = self.boot.known
        if known is None or not earliest <= known <= hub_time - sent_at + HUB_TIME_TOLERANCE:
            self.boot.known = earliest
        elif known > earliest + HUB_TIME_TOLERANCE:
            self.boot.known = known - HUB_TIME_TOLERANCE  # slowly: the answer may just be late

    def timestamp(self, at: float | None) -> tuple[float, str] | None:
        """Return a reading's time, and this boot's name if that is an estimate; None if invalid."""
        now = self.now()
        boot = "" if self.is_known else self.boot.name
        if at is None:
            return now, boot
        wall = self.sources.wall()
        is_behind = not self.is_known and wall < now - READING_LEAD_MAX
        if _is_plausible(at) and (_is_recent(at, now) or (is_behind and at > now)):
            return at, ""
        if _is_recent(at, wall):  # the workload has read the device's wrong clock
            return now + at - wall, boot
        return None


def estimate_boot_time(sources: ClockSources, last_known: float) -> float:
    """Trust the wall clock, unless it is behind a time that the device has already seen."""
    return max(sources.wall(), sources.time_floor(), last_known) - sources.uptime()


def _is_plausible(at: float) -> bool:
    return PLAUSIBLE_TIME_MIN <= at < PLAUSIBLE_TIME_MAX


def _is_recent(at: float, now: float) -> bool:
    return now - READING_AGE_MAX < at < now + READING_LEAD_MAX
