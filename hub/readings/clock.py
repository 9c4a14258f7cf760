"""Protects the history and the devices' timestamps from a hub clock that jumps."""

from edge.telemetry.series import READING_LEAD_MAX
from edge.util.units import HOUR

JUMP_MIN = HOUR
JUMP_HOLD = HOUR
"""Seconds after which the new time is accepted, even if no device has confirmed it."""
EXPIRY_SPEED_MAX = 2.0


class ClockGuard:
    """Compares the wall clock with the machine's uptime."""

    def __init__(self) -> None:
        self.reached = 0.0
        """The latest plausible time. It follows the clock forwards, at most at double speed."""
        self._uptime = 0.0
        self._booted_at: float | None = None
        self._jumped_at: float | None = None

    @property
    def has_jumped(self) -> bool:
        return self._jumped_at is not None

    def observe(self, now: float, uptime: float) -> None:
        elapsed = 0.0 if self._booted_at is None else uptime - self._uptime
        before = self.reached or now
        self.reached = max(before, min(now, before + EXPIRY_SPEED_MAX * elapsed))
        self._uptime = uptime
        if self._booted_at is None or abs(now - uptime - self._booted_at) < JUMP_MIN:
            self._accept(now)
        elif self._jumped_at is None:
            self._jumped_at = uptime
        elif uptime - self._jumped_at >= JUMP_HOLD:
            self._accept(now)

    def confirm(self, now: float, device_time: float) -> None:
        """Accept a jump if a device agrees with the new time: it was a correction."""
        if now - READING_LEAD_MAX <= device_time <= now + READING_LEAD_MAX:
            self._accept(now)

    def _accept(self, now: float) -> None:
        self._booted_at = now - self._uptime
        self._jumped_at = None
