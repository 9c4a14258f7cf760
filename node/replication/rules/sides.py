"""Tracks how well a primary was connected during a network split, and so whether it had clients.

A device's level of connectivity, such as "reaches the gateway" or "unplugged", is its `Side`. The
level changes at the edges of a split, because a link fails and returns some seconds before the
neighbours do. So the level that counts is the one at which the replicas ran longest during the
split.
"""

from msgspec import Struct, field

from node.failover.boot_wait import BOOT_WAIT
from node.failover.claims import Side
from node.replication.model.inputs import PeerData, UnitInput

SETTLE_TIME = 10.0
"""Seconds with a majority and without another original, after which a split is over.

A sync ends the split sooner. Otherwise its side would still count in a fault that follows at once.
"""
SETTLED_WEIGHT = 1.0
"""The weight, in seconds, of all the time before a split; less than any takeover takes."""
UNOBSERVED_WEIGHT = 5.0
"""The weight, in seconds, of the time in which the replicas ran while the daemon was stopped."""
MAX_STEP_INTERVAL = 10.0
"""After more seconds than this between two steps, the daemon was hung or suspended."""


class SideTracker(Struct):
    """Adds up how long a unit's replicas have run at each level of connectivity (`Side`)."""

    is_confirmed: bool = False
    """Whether there is evidence for this original, beyond its device having booted first.

    Either a standby has accepted a sync, or this device reached the gateway and has met another
    primary that runs. Failover then decides between the two, and a primary that has lost must not
    be mistaken for one that is still booting.
    """
    _seconds: dict[Side, float] = field(default_factory=dict)
    _current: Side | None = None
    _since: float = 0.0
    _observed_at: float | None = None

    @property
    def side(self) -> Side:
        return max(self._seconds, key=self._seconds.__getitem__, default=Side.NOT_SERVING)

    def observe(self, inputs: UnitInput, synced_at: float) -> None:
        """Add the time since the last call to the total for this device's level of connectivity.

        The totals are reset once the device reaches a majority of the site again. That happens
        after `SETTLE_TIME`, or earlier if a sync has succeeded since; ``synced_at`` is the time of
        the last successful sync.
        """
        now = inputs.now
        if self._observed_at is None:
            if inputs.local.is_running:
                self._add(min(inputs.side, Side.CARRIER), UNOBSERVED_WEIGHT)
        elif self._current is not None:
            elapsed = now - self._observed_at
            if elapsed > MAX_STEP_INTERVAL:
                self._current = min(self._current, Side.CARRIER)
            self._add(self._current, elapsed)
        self._observed_at = now
        current = inputs.side if self._is_counting(inputs) else None
        is_settled = now >= self._since + SETTLE_TIME or synced_at >= self._since
        if current != self._current:
            self._current = current
            self._since = now
        elif current is Side.MAJORITY and is_settled:
            self._seconds = {current: SETTLED_WEIGHT}
        if current is not None:
            self._add(current, 0.0)
        has_running_rival = inputs.primary is not None and inputs.primary.notice.is_running
        self.is_confirmed |= synced_at > 0 or (has_running_rival and self.side >= Side.GATEWAY)

    def concede(self) -> None:
        """Count as unplugged, because the replicas are being stopped for a neighbour's newer data.

        A stop takes time. If the neighbour starts its replicas meanwhile, the failover rules must
        not choose this device after all.
        """
        self._seconds = {Side.UNPLUGGED: SETTLED_WEIGHT}
        self._current = None

    def _is_counting(self, inputs: UnitInput) -> bool:
        """Return whether the present time counts towards this primary's connectivity in a split.

        It counts while the replicas run and no other primary is reachable. Once the two primaries
        meet again, the totals must stay fixed, because they decide which one wins.
        """
        local = inputs.local
        has_served = local.is_healthy or bool(self._seconds)
        return local.is_running and has_served and inputs.primary is None

    def _add(self, side: Side, seconds: float) -> None:
        self._seconds[side] = self._seconds.get(side, 0.0) + seconds


class SplitOutcome(Struct):
    """Remembers that this primary's data is the one to keep after a split with two primaries.

    The failover rules decide that only while the replicas run. This preserves the result if they
    then stop or restart.
    """

    stopped_side: Side = Side.UNKNOWN
    """The side of a split on which the replicas ran before they stopped."""
    _side: Side = Side.UNKNOWN
    _loser: str = ""

    def observe(self, inputs: UnitInput, side: Side) -> None:
        rival = inputs.primary
        local = inputs.local
        is_available = inputs.failover == "available"
        is_in_use = local.is_assigned and local.is_running
        has_yielded = inputs.failover != "none" and inputs.owner != inputs.me
        if has_yielded or (is_in_use and not is_available):
            self.forget()
        elif is_in_use:
            # No side takes over from a majority, so a rival's writes would be the later ones.
            self._side = side if Side.NOT_SERVING < side < Side.MAJORITY else Side.UNKNOWN
            if local.is_healthy or side > Side.NOT_SERVING:
                self._loser = rival.device if rival and rival.has_lost else ""
        elif rival is None and inputs.names.keys() <= {inputs.me, *inputs.heard}:
            self.forget()  # the split is over
        if self._loser not in inputs.reachable:
            self._loser = ""
        self.stopped_side = Side.UNKNOWN if is_in_use else self._side

    def forget(self) -> None:
        self.stopped_side = self._side = Side.UNKNOWN
        self._loser = ""

    def has_won(self, rival: PeerData) -> bool:
        """Return whether to keep this primary's data instead of that of ``rival``, another primary.

        This is for use while the replicas here are stopped. The data is kept if the failover rules
        had already chosen this device, or if it was better connected than the rival during the
        split.
        """
        return rival.device == self._loser or self.stopped_side > rival.side > Side.NOT_SERVING


def superseding_device(inputs: UnitInput, side: Side, generation: int, *, is_boot: bool) -> str:
    """Return a neighbour whose newer data means that this primary must stop its replicas, or "".

    The failover rules resolve a conflict only while the replicas run on both devices. Here, a
    neighbour whose data is above this device's ``generation`` also wins in these cases:

    * It has a copy, and no other primary is reachable.
    * It is a primary, and this device was unplugged during the split.
    * It is a primary, and this device merely booted first after a power cut.

    ``side`` is how well this device was connected. If it reached a majority, it never stops.
    ``is_boot`` means that its replicas started after the daemon did, on data not yet confirmed.
    """
    if side in {Side.UNKNOWN, Side.MAJORITY}:
        return ""
    newer = (e for e in inputs.peers if e.is_present and e.notice.generation > generation)
    has_just_booted = is_boot and inputs.uptime < BOOT_WAIT
    for peer in newer:
        if peer.notice.role == "copy" and inputs.primary is None:
            return peer.device
        was_only_faster = has_just_booted and (side < Side.GATEWAY or not peer.notice.is_running)
        if peer.notice.role == "primary" and (side is Side.UNPLUGGED or was_only_faster):
            return peer.device
    return ""
