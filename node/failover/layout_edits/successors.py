"""Decides when a ``strict`` replica stops, so that its renamed successor can get a lease.

As in an ordinary update, the old container serves until the successor has its image. It then stops,
even if the hub is unreachable or has missed a takeover. The successor must belong to a newer
revision, so the stop always follows from something that an operator has signed.

The voters keep the two from running at once (`node.lease.layout_edits.succession`). For that, they
need only the revision outlines from this module.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping

from msgspec import Struct

from edge.documents import PlanSlot
from edge.model import ReplicaPlace
from edge.names import Slot, deployment_of, workload_of
from edge.placement.layout_edits import renames
from edge.placement.layout_edits.renames import RevisionOutline
from edge.placement.replica_revisions import is_superseded, replica_spec
from netmesh.view import MeshView
from node.desired.agent import Agent
from node.desired.site_config import MovableReplica
from node.failover.claims import read_claim
from node.failover.layout_edits.rename_rollback import RenameRollback
from node.lease.layout_edits.succession import Succession
from node.lease.manager import LeaseManager


class SuccessorTracker(Struct):
    """Tracks the replicas that replace local ``strict`` replicas, for example after a rename."""

    agent: Agent
    leasing: LeaseManager
    view: Callable[[], MeshView]
    clock: Callable[[], float]
    rollback: RenameRollback
    replaced: frozenset[Slot] = frozenset()
    """The replicas that must stop, or stay stopped, in favour of a successor or predecessor."""
    _withheld: frozenset[Slot] = frozenset()
    _revisions: dict[Slot, tuple[int, RevisionOutline]] = {}
    """Each replica's revision, kept as long as its lease, which may outlast the revision's file."""
    _serving: frozenset[str] = frozenset()

    def step(self, movable: Mapping[Slot, MovableReplica], on_change: Callable[[], None]) -> None:
        """Work out which renamed replicas must stop, and notify the lease manager.

        Call ``on_change`` if the set of old replicas that must keep running has changed.
        """
        agent = self.agent
        self._record_revisions(movable)
        self.leasing.voter.is_plan_ahead = agent.rollouts.is_ahead
        self._withheld = frozenset(self._withheld_successors()).union(self.rollback.reverted or ())
        local = [e for e in self._revisions if e in agent.assigned or e in self.leasing.holders]
        successors = {slot: [*self._successors(slot, agent.ledger.plan_slots)] for slot in local}
        self.replaced = self._withheld.union(
            e for e in local if self._is_any_ready(e, successors[e])
        )
        running = {*agent.observed.busy, *(e.slot for e in agent.observed.containers if e.is_alive)}
        running |= agent.replicas_missing_revision()  # their containers are not listed
        stopped = self._revisions.keys() - running if agent.observed.is_complete else set()
        served = self._serving
        self._serving = self.serving_predecessors()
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
        """Return the renamed ``strict`` services that must keep running under their old names.

        Each runs until the replica with the new name is ready to start.
        """
        agent = self.agent
        serving = set()
        running = {each.slot for each in agent.observed.containers if each.is_running}
        for slot in (
            running & self._revisions.keys() & self.leasing.held_leases(self.clock()).keys()
        ):
            is_job = self._revisions[slot][1].is_job
            if slot in agent.assigned or is_job or agent.site_decision.stopping:
                continue
            placed: list[PlanSlot | ReplicaPlace] = [*agent.assigned.values()]
            placed += (each for each in agent.ledger.plan_slots if not self._is_skipped(each))
            successors = [*self._successors(slot, placed)]
            if successors and not self._is_any_ready(slot, successors):
                serving.add(slot)
        return frozenset(serving)

    def kept_offline(self) -> dict[Slot, int]:
        """Return the term of each ``strict`` replica that runs here under its pre-rename name.

        This happens in a rollout or a rollback without the hub. Neither the assignment nor the
        failover plan lists such a replica, but it needs an owner and a term to get a lease.
        """
        rollouts = self.agent.rollouts
        if not rollouts.is_ahead:
            return self.rollback.terms
        replicas = (self.agent.replica(each.slot) for each in rollouts.removed)
        return {each.slot: each.term for each in replicas if each and each.is_at_most_once}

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
            if (
                other.version <= version
                or deployment_of(other.slot) != name
                or other.slot in self._withheld
            ):
                continue
            spec = replica_spec(other.slot, other.version, self.agent.revisions)
            if spec is None or spec[1].failover != "strict" or self._is_stopped(other):
                continue
            successor = (other.slot, renames.outline_revision(*spec))
            if renames.exclude_each_other((slot, outline), successor):
                yield Slot(other.slot)

    def _is_skipped(self, planned: PlanSlot) -> bool:
        """Return whether the plan places a replica here that will never start.

        That is so if the replica is not assigned here, and its revision has been superseded.
        """
        ledger = self.agent.ledger
        if planned.device != ledger.me or planned.slot in self.agent.assigned:
            return False
        return is_superseded(planned.version, ledger.deployments.get(deployment_of(planned.slot)))

    def _is_stopped(self, replica: PlanSlot | ReplicaPlace) -> bool:
        """Return whether an operator has stopped or deleted a replica that the plan still lists."""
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
        """Return whether a renamed replica may stop under its old name, as a successor can start.

        ``successors`` are its new names. One of them must be ready to start here, or be claimed by
        a neighbour. A claim in the state ``starting`` does not cause the stop, because the
        neighbour may still be pulling the image. It does keep a stopped replica from starting
        again, because the neighbour may already have the lease.
        """
        if not successors:
            return False
        view = self.view()
        claims = (read_claim(view, device, e) for e in successors for device in view.alive_devices)
        is_claimed = any(e and (e.state != "starting" or slot in self.replaced) for e in claims)
        return is_claimed or any(map(self._is_prepared, successors))

    def _is_prepared(self, slot: Slot) -> bool:
        """Return whether a successor is ready to start: it has its image, or waits for its data.

        A successor that waits for its data pulls its image only after the old replica has stopped.
        If the old replica waited for that image, the update would never finish.
        """
        agent = self.agent
        is_paused = slot in agent.assigned and slot in agent.site_decision.data.stops
        return is_paused or agent.has_image_for_replica(slot)

    def _is_unused(self, slot: Slot) -> bool:
        """Return whether a replica is neither assigned nor planned, and so needs no lease.

        The result must not depend on whether the replica has a lease now. Otherwise this device
        would request and release that lease in an endless loop.
        """
        return slot not in self.agent.assigned and slot not in self.agent.device_status().planned

    def _withheld_successors(self) -> Iterator[Slot]:
        """Yield the new names of renamed replicas that an offline rollout must not start now.

        An offline bundle lists the new names at once, and no hub is there to hold them back. Their
        start would stop the old replicas. Those must run until their wave and update window open,
        and again after a rollback (`node.rollout.offline`).
        """
        agent = self.agent
        if not agent.rollouts.is_ahead:
            return
        gates = agent.rollouts.revision_change_conditions()
        kept = {(each.deployment, each.workload, each.version) for each in agent.assigned.values()}
        for planned in agent.ledger.plan_slots:
            newest = agent.ledger.deployments.get(deployment_of(planned.slot))
            rollout = newest.effective_rollout if newest else None
            if newest is None or rollout is None or planned.version != newest.version:
                continue
            fallback = agent.revisions.get((newest.name, newest.fallback))
            names = renames.strict_predecessors(fallback, newest).get(workload_of(planned.slot), ())
            rolls_back = rollout.on_failure == "rollback" or gates.is_aborted(newest)
            is_undone = rolls_back and gates.has_revision_failed(newest)
            is_kept = any((newest.name, name, newest.fallback) in kept for name in names)
            is_local = planned.slot in agent.assigned
            is_refused = not is_local and planned.device == agent.ledger.me
            if names and (is_undone or is_refused or (is_local and is_kept)):
                yield Slot(planned.slot)
