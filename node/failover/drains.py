"""Notifies a replica's earlier owners that an operator has drained a later one.

The drain may move the replica to another site. An earlier owner that returns then sees no claim to
yield to, and would refuse the removal, for which the hub alone is no authority.
"""

from collections.abc import Iterator, Mapping

from msgspec import Struct

from edge.control_labels import MISSED_DRAIN_LABEL
from edge.names import Slot
from netmesh.view import MeshView
from node.desired.agent import Agent
from node.failover.models import replica_hash
from node.failover.update_permits import GossipPublisher


class DrainedReplicas(Struct):
    """Gossips the terms of the replicas that this device owned when it was last drained."""

    agent: Agent
    gossip: GossipPublisher
    _before_drain: dict[str, bytes] = {}
    _first_terms: dict[str, int] = {}
    """The term in which each local replica came here, before it won any conflict."""
    _missed_drain: str | None = None

    def __post_init__(self) -> None:
        self._missed_drain = self.agent.device_status().labels.get(MISSED_DRAIN_LABEL)

    def announce(self, owned: Mapping[Slot, int]) -> None:
        if self.agent.device_status().scheduling == "drained":
            self.gossip.publish(self._before_drain)
        else:
            self._before_drain = {self._key(slot): term.to_bytes(8) for slot, term in owned.items()}

    def superseded(self, view: MeshView) -> Iterator[str]:
        """Yield the local replicas that left the site in a drain of this or a later owner."""
        places = self.agent.assigned.values()
        self._first_terms = {e.slot: self._first_terms.get(e.slot, e.term) for e in places}
        status = self.agent.device_status()
        missed_drain = status.labels.get(MISSED_DRAIN_LABEL, self._missed_drain)
        if missed_drain != self._missed_drain:
            self._missed_drain = missed_drain
            self._first_terms = dict.fromkeys(self._first_terms, 0)
        for slot in self._first_terms.keys() - status.planned.keys():
            key = self._key(slot)
            if status.scheduling == "drained" and key in self._before_drain:
                self._first_terms[slot] = 0  # the move has begun, and outlasts an uncordon
            term = self._first_terms[slot]
            if not term or any(int.from_bytes(view.gossip_body(e, key)) > term for e in view.peers):
                yield slot

    def _key(self, slot: str) -> str:
        """The revision is part of the key, because a recreated deployment repeats the terms."""
        return f"drained:{replica_hash(slot):x}:{self.agent.assigned_revision(slot)}"
