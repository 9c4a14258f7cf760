"""Decides how long an announced daemon restart may take, and when the daemon may exit for it.

The daemon gossips a grace period, and its neighbours wait that long before they take over. The
leases that the device holds or votes on are extended by the same time (`node.lease.extension`).
"""

import math

from msgspec import Struct

from edge.names import Slot
from netmesh.gossip import RESTART_GRACE_MAX
from netmesh.view import MeshView
from node.lease import extension
from node.lease.manager import LeaseManager
from node.lease.protocol import EXTENDED_LEASE_MAX, Voter

LIMIT_GOSSIP_KEY = "extension-limit"
START_TIME_FACTOR = 2
"""The multiple of the last start's duration to allow; a new release is not in the page cache."""
RESTART_MARGIN = 4.0
"""Seconds for the exit, and for the first renewal after the start."""
EXTENSION_TIMEOUT_MIN = 3.0
EXTENSION_TIMEOUT_FRACTION = 1 / 3
"""The fraction of its grace period that a daemon waits for extensions; slow sites need longer."""
EXIT_TIMEOUT = RESTART_GRACE_MAX * (1 + EXTENSION_TIMEOUT_FRACTION) + 10.0
"""Seconds for the longest wait of `PendingRestart`, and for the exit itself."""
VOTER_LINGER = 3 * extension.RESEND_INTERVAL
"""Seconds for which a voter still answers after its last grant, which may have been lost."""


def grace_period(start_seconds: float) -> int:
    """Return the seconds to allow for a restart, given how long the last start took."""
    return min(math.ceil(START_TIME_FACTOR * start_seconds + RESTART_MARGIN), RESTART_GRACE_MAX)


def apply_announcements(leasing: LeaseManager, own_grace: int, view: MeshView, now: float) -> None:
    """Extend this device's leases for as long as it or a voter is about to restart."""
    announced = {d: e.restart_grace for d, e in view.peers.items() if e.is_reachable}
    longest = max(announced.values(), default=0)
    if longest and leasing.voter.voters:
        # This device may become a voter before those extensions end.
        leasing.voter.record_lease_length(extension.lease_length(longest), now)
    voters = leasing.voter.voters - {leasing.me}
    graces = [own_grace, *(announced.get(each, 0) for each in voters)]
    leasing.restart_grace = max(graces) if voters <= view.alive_devices else 0


def agree_on_limit(voter: Voter, own_grace: int, view: MeshView, now: float) -> bytes:
    """Advance the agreement of `node.lease.limit`; return what to gossip once that is saved."""
    site = voter.site
    gossip = {device: view.gossip_body(device, LIMIT_GOSSIP_KEY) for device in site.devices}
    gossip[voter.me] = voter.limit.gossip(voter.me, site, own_grace)
    voter.limit.step(site, gossip, EXTENDED_LEASE_MAX, now)
    return voter.limit.gossip(voter.me, site, own_grace)


def unextended_leases(leasing: LeaseManager, grace: int, now: float) -> list[Slot]:
    """Return the replicas whose lease may end during a restart that begins now."""
    held = leasing.held_leases(now).values()
    covered = leasing.voter.limit.cap(leasing.me, grace)
    return [each.slot for each in held if not extension.is_sufficient(each.until, covered, now)]


class PendingRestart(Struct, kw_only=True):
    """The time between the announcement of this daemon's restart and its exit."""

    grace: int
    announced_at: float
    _blocked_at: float = -math.inf
    """When a neighbour was last away for its own restart."""
    _unextended_at: float = -math.inf
    """When this device's vote for a neighbour's lease was last too short to cover the restart."""

    def can_exit(self, leasing: LeaseManager, view: MeshView, now: float) -> bool:
        """Return whether the daemon may exit now: the leases are extended, or the wait timed out.

        If a neighbour is restarting, this device first waits for it. An extension may need that
        neighbour's vote, and its new daemon must learn that this device is alive.
        """
        is_blocked = any(e.restart_grace and e.state == "suspect" for e in view.peers.values())
        if is_blocked and now < self.announced_at + self.grace:
            self._blocked_at = now
            return False
        timeout = max(EXTENSION_TIMEOUT_MIN, self.grace * EXTENSION_TIMEOUT_FRACTION)
        if now >= max(self.announced_at, self._blocked_at) + timeout:
            return True
        alive = view.alive_devices
        votes = [e for e in leasing.voter.promises.values() if e.device in alive and e.until > now]
        cap = leasing.voter.limit.cap
        if not all(extension.is_sufficient(e.until, cap(e.device, self.grace), now) for e in votes):
            self._unextended_at = now
        is_lingering = now < self._unextended_at + VOTER_LINGER
        return not is_lingering and not unextended_leases(leasing, self.grace, now)
