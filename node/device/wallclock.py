"""Detects wall clock jumps, after which rejected documents are requested again.

Jumps are measured against the time since boot. A clock that is far ahead makes every operator key
look expired until NTP corrects it. A clock that is behind is harmless, because `edge.trust` then
uses the newest timestamp in any signed document instead.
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
        previous = self.offset
        self.offset = wall - since_boot
        jump = self.offset - previous
        return jump if abs(jump) > JUMP_THRESHOLD else 0.0
