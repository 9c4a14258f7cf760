"""Gives a link that stalls more time before the device behind it is declared dead.

`netmesh.failure_detector` assumes that probes are lost independently, but Wi-Fi loses all of them
for seconds. A stall is a silence that the detector took for a failure, or nearly did, and that soon
ended with the same daemon. So a reboot, a restart or a long outage teaches nothing.
Repeated outages are only reported: waiting for them would slow down every real failover.

Each end of a link also flags its stalls to the other, which may have missed them or restarted.
"""

from msgspec import Struct

from netmesh.failure_detector import DEAD_SCORE_THRESHOLD, DEAD_TIMEOUT_MAX, PeerFailureCheck
from netmesh.view import NEVER_TIMESTAMP

STALL_TIMEOUT = 5.0
"""Seconds of probing on a link that has stalled. Two devices still fail over within 10 s."""
STALL_MAX = 6.0
"""Seconds beyond the site's timeout after which a silence is an outage."""
STALL_MEMORY = 3600.0
FLAPPING_OUTAGES = 3
"""So many outages within `STALL_MEMORY` are more than somebody moving a cable."""


def is_near_failure(check: PeerFailureCheck, now: float) -> bool:
    """On a lossy link, the neighbours would otherwise each learn from another false failover."""
    is_long = now - check.began_at >= DEAD_TIMEOUT_MAX
    return is_long and check.suspicion_score >= DEAD_SCORE_THRESHOLD / 2


class Silence(Struct, frozen=True):
    """A silence that packet loss cannot explain."""

    began_at: float
    detected_at: float
    """When it would have counted as a failure on a fast link between idle devices."""


class StallHistory(Struct):
    """The stalls of the link to one neighbour."""

    site_timeout: float = 0.0
    """The operator's failure timeout, which replaces `STALL_TIMEOUT`; 0 if there is none."""
    silence: Silence | None = None
    silence_ended_at: float = NEVER_TIMESTAMP
    stalled_at: float | None = None
    outages: tuple[float, ...] = ()
    """When the last silences ended that were too long for a stall."""

    @property
    def is_flapping(self) -> bool:
        return len(self.outages) >= FLAPPING_OUTAGES

    def end_silence(self, now: float, *, was_dead: bool, has_restarted: bool) -> None:
        """Record the silence as a stall or an outage, unless the site's timeout has covered it."""
        if self.silence is None:
            return
        is_short = now - self.silence.began_at <= self.site_timeout + STALL_MAX
        is_covered = self.site_timeout > 0 and not was_dead
        if not is_covered and not has_restarted:
            if is_short:
                self.stalled_at = now
            else:
                self.outages = (*self.outages, now)[-FLAPPING_OUTAGES:]
        self.silence = None
        self.silence_ended_at = now

    def forget_old_stall(self, now: float) -> None:
        if self.stalled_at is not None and now - self.stalled_at >= STALL_MEMORY:
            self.stalled_at = None
        # A flapping link stays so until it has been steady, or its report would flap too.
        if self.outages and now - self.outages[-1 if self.is_flapping else 0] >= STALL_MEMORY:
            self.outages = self.outages[1:]

    def set_site_timeout(self, seconds: float) -> None:
        """A new timeout is the operator's answer to the stalls so far."""
        if seconds != self.site_timeout:
            self.site_timeout = seconds
            self.stalled_at = None
            self.outages = ()
