"""Detects wall clock jumps, after which rejected documents are requested again.

Jumps are measured against the time since boot. A clock at 1970 rejects nothing, because
`edge.trust` uses the latest signed time that it has seen instead. A clock in the next century
treats every operator key as expired until NTP corrects it.
"""

from msgspec import Struct

JUMP_THRESHOLD = 60.0
"""Seconds of drift between two checks that count as a clock jump."""


class ClockJumpDetector(Struct):
    """Tracks the offset between the wall clock and the time since boot."""

    offset: float
    """Wall clock time minus the time since boot, in seconds."""

    def detect_jump(self, wall: float, since_boot: float) -> float:
        """Return the seconds that the clock jumped since the last call, or 0.0.

        ``wall`` is seconds since the epoch; ``since_boot`` is CLOCK_BOOTTIME.
        """
        previous, self.offset = self.offset, wall - since_boot
        return self.offset - previous if abs(self.offset - previous) > JUMP_THRESHOLD else 0.0
