"""Detects wall clock jumps, after which rejected documents are requested again.

Jumps are measured against the time since boot. A clock at 1970 rejects nothing, because
`edge.trust` uses its time floor. A clock in the next century treats every operator key
as expired until NTP corrects it.
"""

from msgspec import Struct

JUMP = 60.0
"""Seconds of drift between two checks that count as a clock jump."""


class WallClock(Struct):
    """Tracks the offset between the wall clock and the time since boot."""

    ahead: float
    """Wall clock time minus the time since boot, in seconds."""

    def set_by(self, wall: float, since_boot: float) -> float:
        """Return the seconds that the clock jumped since the last call, or 0.0.

        ``wall`` is seconds since the epoch; ``since_boot`` is CLOCK_BOOTTIME.
        """
        previous, self.ahead = self.ahead, wall - since_boot
        return self.ahead - previous if abs(self.ahead - previous) > JUMP else 0.0
