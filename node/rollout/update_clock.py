"""The time by which update windows are checked, which is known only if the clock is set.

A board without a real-time clock is behind by the length of each power cut, however long it has run
since. So its clock counts as set only once NTP has set it, or if it agrees with the hub's.
"""

from collections.abc import Callable

from msgspec import Struct

from edge.util.units import DAY

UNSET_CLOCK = (
    "cannot check the update window: NTP has not set the clock, and the hub has not confirmed it"
)
CLOCK_TOLERANCE = 60.0
"""Seconds by which a clock may differ from the hub's. Beyond that, `clock-wrong` fires too."""
HUB_TIME_MAX_AGE = 2 * DAY
"""How long the hub's time is extrapolated. A quartz drifts by a few seconds a day."""


class HubTime(Struct):
    """The hub's time, kept relative to the time since boot, which no clock change affects."""

    uptime: Callable[[], float]
    is_wanted: bool = False
    """Whether the time has been read since it was last fetched."""
    _fetched: tuple[float, float] | None = None
    """The hub's time, and the uptime at which it arrived."""

    def record(self, at: float) -> None:
        self._fetched = (at, self.uptime())
        self.is_wanted = False

    def read(self) -> float | None:
        """Return the hub's current time, or None if it is unknown."""
        self.is_wanted = True
        if self._fetched is None:
            return None
        at, fetched_at = self._fetched
        age = self.uptime() - fetched_at
        return at + age if age <= HUB_TIME_MAX_AGE else None


class UpdateClock(Struct, frozen=True, kw_only=True):
    """Checks the device's wall clock against NTP and the hub."""

    has_ntp_time: Callable[[], bool] = lambda: True
    hub_time: Callable[[], float | None] = lambda: None

    def verified_time(self, wall: float, floor: float) -> float | None:
        """Return the real time, or None if the clock, which shows ``wall``, is not set.

        ``floor`` is the newest time in any signed document. A clock behind it is compared with the
        hub's even after NTP has set it.
        """
        if wall >= floor and self.has_ntp_time():
            return wall
        at = self.hub_time()
        return at if at is not None and abs(at - wall) < CLOCK_TOLERANCE else None
