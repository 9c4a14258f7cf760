"""Decides when a ``strict`` replica stops for its successor, which waits for the lease meanwhile.

As in an ordinary update, the old container serves until the new replica has its image. It then
stops, even if the hub is away or has missed a takeover. The successor must be of a newer revision,
so an operator has signed the cause. Safety does not depend on this module, except for the outlines
(`node.lease.succession`).
"""

from collections.abc import Callable, Iterable, Iterator, Mapping

from msgspec import Struct

from edge.documents import PlanSlot
from edge.model import ReplicaPlace
from edge.names import Slot, deployment_of, workload_of
from edge.placement import renames
from edge.placement.renames import RevisionOutline
from edge.placement.replica_revisions import replica_spec
from netmesh.view import MeshView
from node.desired.agent import Agent
from node.desired.site_config import MovableReplica
from node.failover.claims import read_claim
from node.lease.manager import LeaseManager
from node.lease.succession import Succession


class SuccessorTracker(Struct):
    """Follows the successors of this device's ``strict`` replicas."""

    agent: Agent
    leasing: LeaseManager
    view: Callable[[], MeshView]
    clock: Callable[[], float]
    replaced: frozenset[Slot] = frozenset()
    """The replicas that must stop, or stay stopped, because their successors are ready."""
    _revisions: dict[Slot, tuple[int, RevisionOutline]] = {}
    """Each replica's revision. An entry lasts as long as the lease, which may outlast the file."""
    _serving: frozenset[str] = frozenset()

    def step(self, movable: Mapping[Slot, MovableReplica], on_change: Callable[[], None]) -> None:
        """Update the lease manager, and call back if `serving_predecessors` has changed."""
        agent = self.agent
        self._record_revisions(movable)
        local = [e for e in self._revisions if e in agent.assigned or e in self.leasing.holders]
        successors = {slot: [*self._successors(slot, agent.ledger.plan_slots)] for slot in local}
        self.replaced = frozenset(e for e in local if self._is_any_ready(e, successors[e]))
        running = {*agent.observed.busy, *(e.slot for e in agent.observed.containers if e.is_alive)}
        running |= agent.replicas_missing_revision()  # their containers are not listed
        stopped = self._revisions.keys() - running if agent.observed.is_complete else set()
        served = self._serving
        self._serving = self.serving_predecessors()
        assignment = agent.ledger.assignment
        self.leasing.voter.is_plan_ahead = assignment is not None and assignment.ahead
        self.leasing.succession = Succession(
            outlines={slot: outline for slot, (_, outline) in self._revisions.items()},
            outgoing=frozenset(
                e for e in local if e in running and (successors[e] or e in self._serving)
            ),
            retired=frozenset(e for e in stopped if e in self.replaced or self._is_unused(e)),
            prepared=frozenset(filter(self._is_prepared, self.leasing.excluded_replicas())),
        )
        if served != self._serving:
            on_change()

    def serving_predecessors(self) -> frozenset[str]:
        """Return the removed services whose containers must be left running for now."""
        agent = self.agent
        serving = set()
        running = {each.slot for each in agent.observed.containers if each.is_running}
        for slot in (
            running & self._revisions.keys() & self.leasing.held_leases(self.clock()).keys()
        ):
            is_job = self._revisions[slot][1].is_job
            if slot in agent.assigned or is_job or agent.site_decision.stopping:
                continue
            placed = (*agent.ledger.plan_slots, *agent.assigned.values())
            successors = [*self._successors(slot, placed)]
            if successors and not self._is_any_ready(slot, successors):
                serving.add(slot)
        return frozenset(serving)

    def _record_revisions(self, movable: Mapping[Slot, MovableReplica]) -> None:
        agent = self.agent
        known = self._revisions
        self._revisions = {slot: known[slot] for slot in known.keys() & self.leasing.holders.keys()}
        for slot, replica in movable.items():
            if not replica.is_strict or (slot in self._revisions and slot not in agent.assigned):
                continue
            version = agent.assigned_revision(slot) or replica.version
            if slot in known and known[slot][0] == version:
                self._revisions[slot] = known[slot]
                continue
            stored = (e for e in agent.revisions.values() if e.name == replica.deployment)
            if spec := replica_spec(slot, version, agent.revisions, *stored):
                self._revisions[slot] = (spec[0].version, renames.outline_revision(*spec))

    def _successors(self, slot: Slot, placed: Iterable[PlanSlot | ReplicaPlace]) -> Iterator[Slot]:
        version, outline = self._revisions[slot]
        name = deployment_of(slot)
        for other in placed:
            if other.version <= version or deployment_of(other.slot) != name:
                continue
            spec = replica_spec(other.slot, other.version, self.agent.revisions)
            if spec is None or spec[1].failover != "strict" or self._is_stopped(other):
                continue
            successor = (other.slot, renames.outline_revision(*spec))
            if renames.exclude_each_other((slot, outline), successor):
                yield Slot(other.slot)

    def _is_stopped(self, replica: PlanSlot | ReplicaPlace) -> bool:
        """Return whether a stop or a deletion has arrived that the plan does not show yet."""
        name = deployment_of(replica.slot)
        place = ReplicaPlace(
            slot=replica.slot,
            deployment=name,
            workload=workload_of(replica.slot),
            version=replica.version,
            term=replica.term,
        )
        is_deleted = name not in self.agent.ledger.deployments
        return is_deleted or self.agent.receiver.pending_stops.is_stopped(place)

    def _is_any_ready(self, slot: Slot, successors: list[Slot]) -> bool:
        """A successor claims to be ``starting`` while it pulls, and again once it has the lease."""
        if not successors:
            return False
        view = self.view()
        claims = (read_claim(view, device, e) for e in successors for device in view.alive_devices)
        is_claimed = any(e and (e.state != "starting" or slot in self.replaced) for e in claims)
        return is_claimed or any(map(self._is_prepared, successors))

    def _is_prepared(self, slot: Slot) -> bool:
        """A replica that is stopped for its data pulls nothing until its predecessor is gone."""
        agent = self.agent
        is_paused = slot in agent.assigned and slot in agent.site_decision.data.stops
        return is_paused or agent.has_image_for_replica(slot)

    def _is_unused(self, slot: Slot) -> bool:
        """Return whether a replica will not start here, although this device may own it.

        That is a removed member of a group, or a successor in a closed wave of an offline bundle.
        """
        agent = self.agent
        if slot in agent.assigned:
            return False
        if slot not in agent.device_status().planned:
            return slot in self.leasing.holders
        newest = agent.ledger.deployments.get(deployment_of(slot))
        if newest is None or not self.leasing.voter.is_plan_ahead:
            return False
        fallback = agent.revisions.get((newest.name, newest.fallback))
        return bool(renames.strict_predecessors(fallback, newest).get(workload_of(slot)))
