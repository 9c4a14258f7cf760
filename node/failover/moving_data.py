"""Keeps a replica from starting empty on a third device while its unreplicated data moves.

Only the source and the target of a move know about it, so both gossip that they hold data of the
replica. If one of them fails during the move while it owns the replica, only the other may take
over.
"""

from collections.abc import Collection

from msgspec import Struct
from msgspec.structs import replace

from edge.names import Slot
from edge.placement import volumes
from node.failover.models import FailoverInput, replica_hash
from node.failover.owners import OwnershipTable
from node.failover.update_permits import GossipPublisher


class MovingData(Struct, kw_only=True):
    """Announces this device's part in moves, and applies the neighbours' announcements."""

    me: str
    gossip: GossipPublisher

    def step(
        self, inputs: FailoverInput, ownership: OwnershipTable, stored: Collection[str]
    ) -> FailoverInput:
        """Limit the takeover of moving replicas; ``stored`` is `DataDecision.stored`."""
        plain = [slot for slot, each in inputs.movable.items() if not each.is_replicated]
        self.gossip.publish({_gossip_key(slot): b"1" for slot in plain if slot in stored})
        holders = {
            slot: devices
            for slot in plain
            if (devices := self._other_holders(inputs, slot, ownership.owner_device_id(slot)))
        }
        return replace(inputs, copy_holders={**holders, **inputs.copy_holders})

    def _other_holders(self, inputs: FailoverInput, slot: Slot, owner: str) -> tuple[str, ...]:
        key = _gossip_key(slot)
        holders = {
            device
            for device, peer in inputs.view.peers.items()
            if peer.is_reachable and inputs.view.gossip_body(device, key)
        }
        if key in self.gossip.entries:
            holders.add(self.me)
        involved = (inputs.nodes[each] for each in (*holders, owner) if each in inputs.nodes)
        if any(map(volumes.may_leave_data_behind, involved)):
            return ()
        return tuple(sorted(holders - {owner}))


def _gossip_key(slot: Slot) -> str:
    """Return a key without a slash, which releases before 0.4 ignore."""
    return f"moving:{replica_hash(slot):x}"
