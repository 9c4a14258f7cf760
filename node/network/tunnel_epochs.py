"""Decides when a device must forget its WireGuard handshakes with a peer.

WireGuard drops a handshake unless its timestamp is later than that peer's last one. A device whose
clock went back would be locked out until the clock catches up. So a device gossips a new random
epoch whenever that may have happened, and the other devices then recreate their entry for it.
"""

from msgspec import Struct, field

from netmesh.gossip import DEFERRED_KEY_PREFIX
from netmesh.view import MeshView

EPOCH_GOSSIP_KEY = f"{DEFERRED_KEY_PREFIX}tunnel"
CLOCK_STEP_MIN = 5.0
"""Seconds by which the clock must go back to matter; handshakes are at least this far apart."""


class TunnelEpochs(Struct):
    """Tracks this device's clock and interface, and the last epoch of each peer."""

    _seen: dict[str, bytes] = field(default_factory=dict)
    _had_interface: bool = True
    _highest_offset: float = float("-inf")

    def needs_new_epoch(self, clock_offset: float, *, has_interface: bool) -> bool:
        """Return whether the interface is about to be created, or the clock went back.

        ``clock_offset`` is the wall clock minus the time since boot. A daemon restart needs no new
        epoch, which would interrupt the traffic.
        """
        is_due = self._had_interface and not has_interface
        is_due |= clock_offset < self._highest_offset - CLOCK_STEP_MIN
        self._had_interface = has_interface
        self._highest_offset = clock_offset if is_due else max(clock_offset, self._highest_offset)
        return is_due

    def take_changes(self, view: MeshView) -> dict[str, bool]:
        """Return each peer with a new epoch, and whether it is the first epoch seen from it."""
        epochs = {device: each.get(EPOCH_GOSSIP_KEY) for device, each in view.gossip.items()}
        new = {k: epoch for k, epoch in epochs.items() if epoch and epoch != self._seen.get(k)}
        changes = {device: device not in self._seen for device in new}
        self._seen |= new
        return changes
