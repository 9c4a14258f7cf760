"""Gathers the input for a unit's decision from the daemon's documents, mesh and containers."""

from collections.abc import Collection, Iterator, Mapping

from msgspec import Struct
from msgspec.structs import replace

from edge.model import ReplicaStatus, conditions, substitution
from edge.model.backup_status import RestorePermit
from edge.model.conditions import FAILING_STATES
from edge.model.replication import MAX_SYNC_INTERVAL
from edge.model.sickness import HUNG_CAUSES, Cause
from edge.names import Slot, deployment_of
from edge.placement import data_moves, leaders, outlived, platforms, volumes
from edge.placement.takeover_order import rendezvous_hash
from netmesh.view import MeshView, Peer
from node.containers.stored_volumes import StoredVolume
from node.desired.agent import Agent
from node.desired.site_config import MovableReplica
from node.desired.site_decision import LeaderState
from node.device.sickness import SICK_AFTER, Verdict
from node.disk.probe import PROBE_INTERVAL
from node.failover import takeover_order
from node.failover.claims import Side, read_claim
from node.failover.models import FailoverInput
from node.failover.state_machine import GOSSIP_PROPAGATION_DELAY, STARTUP_WAIT, FailoverStateMachine
from node.reconcile.holds import DATA_STOP_HOLD
from node.replication.model.inputs import (
    BackupInput,
    LeaderInput,
    LocalReplicas,
    PeerData,
    UnitInput,
)
from node.replication.model.models import Unit
from node.replication.model.notices import NOTICE_TIMEOUT, Announcement, device_hash, lease_unit
from node.replication.model.records import UnitRecord
from node.replication.rules import leaders as leader_rules
from node.replication.rules.waiting import MIN_UPTIME
from node.replication.site import admission
from node.replication.site.units import UnitSpec

LEAVING_SILENCE = 5.0
"""Seconds without a datagram after which a device that is shutting down counts as off."""


class SiteObservation(Struct, frozen=True, kw_only=True):
    """The state of the site, read once in each step for the replication decisions."""

    agent: Agent
    failover: FailoverInput
    rules: FailoverStateMachine
    now: float
    has_hub: bool
    side: Side
    is_leaving: bool
    announcements: tuple[Announcement, ...]
    stored: Collection[StoredVolume] | None
    """Podman's volumes, or None until they have been listed."""

    @property
    def uptime(self) -> float:
        return self.now - self.rules.started_at

    @property
    def has_met_peers(self) -> bool:
        return self.uptime >= STARTUP_WAIT or self._has_met_all()

    def unit_input(self, spec: UnitSpec, record: UnitRecord | None) -> UnitInput:
        """Return the input for a unit's decision."""
        inputs = replace(
            self._common_input(spec, record),
            silent=silent_neighbours(self.failover.view, self.now),
            hub_notices=self._hub_notices(),
            is_switching=spec.unit.deployment in self.agent.layouts.waiting_workloads(),
        )
        return self._with_leader(inputs, spec) if spec.leader_slot else inputs

    def _common_input(self, spec: UnitSpec, record: UnitRecord | None) -> UnitInput:
        ledger = self.agent.ledger
        view = self.failover.view
        unit = spec.unit
        refusals = {device: self._refusal(spec, device) for device in view.peers}
        allowed = (device for device, why in refusals.items() if not why)
        reachable = frozenset(e for e, peer in view.peers.items() if _is_reachable(peer, self.now))
        anchor = self.failover.movable.get(Slot(spec.anchors[0]))
        owner, term = self._owner(spec)
        announced = self.announcements_about(spec, {owner, record.peer if record else ""})
        peers = [self._peer_data(spec, each, reachable) for each in announced]
        unseen = (each for each in view.peers.values() if each.state == "unknown")
        leaving_data = self._devices_that_may_leave_data()
        return UnitInput(
            me=ledger.me,
            now=self.now,
            unit=unit,
            record=record,
            settings=spec.settings,
            exists=bool(spec.workloads),
            mounted=frozenset(volumes.all_named_volumes(spec.workloads.values())),
            failover=anchor.workload.failover if anchor else "none",
            owner=owner,
            local=self._local(spec),
            data_users=tuple(filter(spec.uses_data, unit.slots)),
            owner_term=term,
            other_owners=frozenset(self._owners(spec, announced)) - {"", ledger.me},
            is_part=spec.is_part,
            is_detached=spec.is_detached,
            peers=tuple({each.device: each for each in peers}.values()),
            copies=tuple(each for each in peers if each.is_present and each.notice.has_copy),
            has_renamed_copy=self._has_renamed_copy(unit),
            receivers=tuple(sorted(allowed, key=lambda each: rendezvous_hash(unit.id, each))),
            refusals={device: why for device, why in refusals.items() if why},
            own_refusal=admission.receiver_refusal(ledger, spec, ledger.me),
            verdict=self.failover.own_verdict,
            is_podman_failing=self.agent.sickness.is_podman_failing(self.now),
            is_store_failing=self.agent.sickness.is_store_failing,
            reachable=reachable,
            in_contact=self._in_contact(reachable, GOSSIP_PROPAGATION_DELAY),
            heard=self._in_contact(reachable, NOTICE_TIMEOUT),
            absent_on_purpose=self.failover.in_downtime,
            shut_down=frozenset(e for e, peer in view.peers.items() if peer.state == "leaving"),
            awaited=self.failover.awaited - leaving_data,
            leaving_data=leaving_data,
            names={ledger.me: self.agent.device.name} | {k: v.name for k, v in view.peers.items()},
            uptime=self.uptime,
            failure_timeout=max((each.failure_timeout for each in unseen), default=0.0),
            has_met_peers=self.has_met_peers,
            has_awaited_site=self.uptime >= MIN_UPTIME or self._has_met_all(),
            is_isolated=takeover_order.network_partition_state(view) == "held"
            or self.side is Side.UNPLUGGED,
            side=self.side,
            follows_clients=bool(anchor and spec.settings and _follows_clients(anchor)),
            lacks_lease=bool(anchor and anchor.is_strict and not self._is_leased(anchor.slot)),
            recorded_copies=self.rules.leasing.recorded_copies(Slot(spec.anchors[0]), self.now),
            has_hub=self.has_hub,
            local_interval=self._local_interval(spec),
            backup=self._backup(spec),
        )

    def _devices_that_may_leave_data(self) -> frozenset[str]:
        nodes = self.failover.nodes.items()
        return frozenset(k for k, v in nodes if volumes.may_leave_data_behind(v))

    def _with_leader(self, inputs: UnitInput, spec: UnitSpec) -> UnitInput:
        ledger = self.agent.ledger
        lease = leaders.lease_of(spec.leader_slot, ledger.site_of(ledger.me))
        states = self.agent.site_decision.leaders
        state = states.get(spec.leader_slot.partition("@")[0], LeaderState())
        key = lease_unit(inputs.unit, lease).key
        notices = tuple(
            each.notice
            for each in self.announcements
            if each.key == key and each.device in inputs.reachable
            if each.notice.role != "primary" or each.device == state.device
        )
        is_leading = state.device == ledger.me and lease in self.rules.leasing.held_leases(self.now)
        leader = LeaderInput(
            lease=lease,
            holder=state.device,
            term=state.fence if is_leading else 0,
            history=state.history,
            is_listed=state.is_listed,
            is_blocked=state.is_blocked,
            is_abandoned=state.is_abandoned,
            notices=notices,
        )
        inputs = replace(inputs, leader=leader, backup=replace(inputs.backup, slot=lease))
        interval = MAX_SYNC_INTERVAL if leader_rules.keeps_points(inputs) else None
        return replace(inputs, local_interval=interval)

    def _hub_notices(self) -> tuple[str, ...]:
        assignment = self.agent.ledger.assignment
        return outlived.select_notices(assignment.former_deployments if assignment else ())

    def _has_renamed_copy(self, unit: Unit) -> bool:
        key = unit.key
        return any(
            e.notice.has_copy and e.key != key and e.is_about(unit) for e in self.announcements
        )

    def _refusal(self, spec: UnitSpec, device: str) -> str:
        """Return why a neighbour must not get a unit's data, or ""."""
        member = self.failover.nodes.get(device)
        if member and member.architecture == platforms.OUTDATED:
            return "has an edge-node that is too old (edgectl upgrade)"
        verdict = self.failover.verdict(device)
        sickness = f"is sick ({verdict.trouble})" if verdict.cause else ""
        return admission.receiver_refusal(self.agent.ledger, spec, device) or sickness

    def _backup(self, spec: UnitSpec) -> BackupInput:
        if not (slot := spec.backup_slot):
            return BackupInput()
        assignment = self.agent.ledger.assignment
        from_hub = (each.slot for each in (assignment.replicas if assignment else ()))
        workload = spec.workloads[slot]
        if workload.backup and workload.backup.templates:
            device = self.agent.device_status()
            workload = substitution.workload_at_site(workload, device.site, device.site_values)
        return BackupInput(
            slot=slot,
            workload=workload,
            permit=self._restore_permit(slot),
            is_takeover=slot not in from_hub,
        )

    def _local_interval(self, spec: UnitSpec) -> float | None:
        devices = {*self.failover.view.peers, *self.failover.nodes}
        if spec.settings is None or (spec.settings.copies and devices - {self.agent.ledger.me}):
            return None
        is_explicit = any(each.replicate for each in spec.workloads.values())
        return spec.settings.every if is_explicit else MAX_SYNC_INTERVAL

    def _restore_permit(self, slot: str) -> RestorePermit | None:
        """Return the permission to restore a replica's volumes from a backup or create them empty.

        The hub puts it into the assignment if it knows of no device with the data. A new replica
        from an offline bundle has it automatically. All other replicas get None, because a restore
        could replace newer data on another device.
        """
        assignment = self.agent.ledger.assignment
        if (place := self.agent.assigned.get(slot)) is None:
            return None
        for permit in assignment.restores if assignment else ():
            if (permit.slot, permit.term) == (slot, place.term):
                return permit
        from_hub = (each.slot for each in (assignment.replicas if assignment else ()))
        is_new_offline = place.term <= 1 and slot not in {*from_hub, *self.failover.planned}
        return RestorePermit(slot=slot, term=place.term) if is_new_offline else None

    def anonymous_volume_users(self) -> set[str]:
        """Return the replicas that have a volume for a ``VOLUME`` path of their image here."""
        containers = self.agent.observed.containers
        mounted = {each.slot for each in containers if each.volumes and each.attempt is None}
        return {*mounted, *(each.slot for each in self.stored or ())}

    def _is_leased(self, slot: Slot) -> bool:
        """Return whether a ``strict`` replica's owner is reachable, and has its lease."""
        owner = self.rules.ownership.owner_device_id(slot)
        if owner == self.rules.me:
            return slot in self.rules.leasing.held_leases(self.now)
        view = self.failover.view
        claim = read_claim(view, owner, slot) if owner in view.alive_devices else None
        return claim is not None and claim.is_running_or_starting

    def _has_met_all(self) -> bool:
        view = self.failover.view
        is_listed = self.failover.nodes.keys() <= {*view.peers, self.agent.ledger.me}
        return is_listed and all(
            each.state == "alive" and self.now - each.since >= GOSSIP_PROPAGATION_DELAY
            for each in view.peers.values()
        )

    def announcements_about(self, spec: UnitSpec, trusted: Collection[str]) -> list[Announcement]:
        """Return the credible announcements about a unit's data, each device's best one last."""
        unit = spec.unit
        if unit.is_per_device:
            return []
        key = spec.unit.key
        ledger = self.agent.ledger
        is_unique = spec.settings or not spec.workloads
        matches = (
            each
            for each in self.announcements
            if (each.is_about(unit) if is_unique else each.key == key)
            if each.device in self.failover.view.peers
            if each.device in trusted or admission.may_have_data(ledger, spec, each.device)
        )
        return sorted(matches, key=lambda e: (e.device, e.notice.generation, e.key == key))

    def _peer_data(
        self, spec: UnitSpec, announcement: Announcement, reachable: Collection[str]
    ) -> PeerData:
        device = announcement.device
        notice = announcement.notice
        slot = Slot(spec.anchors[0])
        verdict = self.failover.verdict(device)
        has_failed = slot in self.failover.movable and self.failover.has_peer_resigned(device, slot)
        has_resigned = verdict.gives_up(is_working=notice.is_running and not has_failed)
        claim = read_claim(self.failover.view, device, slot)
        peer = self.failover.view.peers[device]
        _, kept_at = self.rules.ownership.raised.get(slot, (0, peer.lost_at))
        sick_for = _known_sick_for(verdict, peer) if has_resigned else 0.0
        return PeerData(
            device=device,
            notice=notice,
            is_present=device in reachable and not has_resigned,
            is_hung=verdict.cause in HUNG_CAUSES,
            can_still_sync=verdict.cause == Cause.TUNNELS and device in reachable,
            details=announcement.details,
            tolerated_for=max(peer.tolerated_for, sick_for),
            side=(claim.side if claim else Side.UNKNOWN) or notice.side,
            is_successor=self.failover.own_verdict.yields_to(peer),
            has_lost=kept_at > peer.lost_at,
        )

    def _in_contact(self, reachable: Collection[str], seconds: float) -> frozenset[str]:
        peers = self.failover.view.peers
        return frozenset(each for each in reachable if self.now - peers[each].since >= seconds)

    def _owner(self, spec: UnitSpec) -> tuple[str, int]:
        """Return the device that a unit's replicas belong to, and its term."""
        if spec.unit.is_per_device:
            return self.agent.ledger.me, 0
        slot = Slot(spec.anchors[0])
        ownership = self.rules.ownership
        if device := ownership.owner_device_id(slot):
            return device, ownership.current_term(slot)
        return self.failover.planned.get(slot, ("", 0))

    def _owners(self, spec: UnitSpec, announced: Collection[Announcement]) -> Iterator[str]:
        """Yield the ID of a unit's owner, then of each device said to own it in a higher term.

        Such devices may have newer data. They are named by the failover plan, by a voter's denial
        of the lease, or by the neighbours' gossip (``announced``).
        """
        if spec.unit.is_per_device:
            return
        slot = Slot(spec.anchors[0])
        owner, term = self._owner(spec)
        named = [self.failover.planned.get(slot), self.rules.leasing.conflicting_holder(slot)]
        for each in announced:
            if each.notice.lost_owner and each.key == spec.unit.key:
                short, lost_term = each.notice.lost_owner
                named += [(e, lost_term) for e in self.failover.nodes if device_hash(e) == short]
        yield owner
        yield from (each[0] for each in named if each and each[1] > term)

    def _local(self, spec: UnitSpec) -> LocalReplicas:
        agent = self.agent
        slots = () if spec.is_detached else spec.unit.slots
        observed = agent.observed
        places = agent.assigned
        running = [e for e in observed.containers if e.slot in slots and e.is_running]
        statuses = {each.slot: each for each in observed.statuses if each.slot in slots}
        services = [e for e, w in spec.workloads.items() if w.run is None and e in places]
        stops = agent.site_decision.data.stops
        waiting = (e for e in statuses.values() if e.state == "waiting" and e.slot in stops)
        held = {e.slot for e in waiting if conditions.find(e, conditions.HOLD, DATA_STOP_HOLD)}
        is_confirmed = held.issuperset(services)
        failing = (e for e in statuses.values() if e.state in FAILING_STATES)
        checks = (each.health for each in spec.workloads.values() if each.health)
        is_busy = not observed.busy.isdisjoint(slots)
        with_container = {*observed.busy, *(each.slot for each in observed.containers)}
        local = LocalReplicas(
            is_assigned=any(each in places and each in slots for each in spec.anchors),
            is_fully_assigned=all(each in places for each in spec.anchors),
            term=max((places[each].term for each in slots if each in places), default=0),
            has_moved=any(self._has_moved(spec, each) for each in slots if each in places),
            writer=self._writer(spec),
            finished_jobs=_finished_jobs(spec, statuses),
            is_running=any(spec.uses_data(each.slot) for each in running),
            has_container=any(spec.uses_data(e) for e in slots if e in with_container),
            has_stop_order=any(stop.stops(e) for stop in agent.site_stops() for e in services),
            is_stopped=is_confirmed and not (running or is_busy or self._has_predecessor(spec)),
            is_healthy=all(observed.healthy_revision(each) for each in services),
            is_updating=any(_is_updating(statuses.get(e), places[e].version) for e in services),
            has_running_job=any(each.attempt is not None for each in running)
            or not observed.busy.isdisjoint(e for e, w in spec.workloads.items() if w.run),
            problem=next((e.reason or e.state for e in failing if e.slot in services), ""),
            is_prepared=agent.could_start_replicas(spec.anchors),
            stop_time=sum(each.stop_after for each in spec.workloads.values()),
            start_time=max((each.start_period for each in checks), default=0.0),
        )
        local = self._with_revision(local, spec.unit.deployment)
        return local if self.stored is None else _with_volumes(local, spec.unit, self.stored)

    def _has_moved(self, spec: UnitSpec, slot: str) -> bool:
        """Return whether a replica may have had data on another device."""
        term = self.agent.assigned[slot].term
        if term <= 1 or not spec.uses_data(slot):
            return False
        # A new member of a `strict` group shares the term of the older ones.
        assignment = self.agent.ledger.assignment
        places = assignment.replicas if assignment else ()
        from_hub = {each.slot: each.term for each in places if each.slot in spec.workloads}
        if from_hub.get(slot) == 1 and term <= max(from_hub.values()):
            return False
        return bool(spec.backup_slot) or self._restore_permit(slot) is None

    def _writer(self, spec: UnitSpec) -> int:
        """Return the newest revision among the local replicas that can write to a unit's volumes.

        Return 0 if there are none. A replica that an update has added counts too, although it may
        not be in the unit yet.
        """
        unit = spec.unit
        revisions = {
            each.slot: each.version
            for each in self.agent.replicas()
            if each.deployment == unit.deployment
            if (each.slot in unit.slots and spec.uses_data(each.slot))
            or not volumes.named_volumes(each.workload).isdisjoint(unit.volumes)
        }
        # A job gets its revision before its image, and cannot write until it has both.
        pulled = [e for slot, e in revisions.items() if self.agent.has_image_for_replica(slot)]
        return max(pulled or revisions.values(), default=0)

    def _has_predecessor(self, spec: UnitSpec) -> bool:
        """Return whether an old replica, as before a rename, may still write to the volumes."""
        unit = spec.unit
        agent = self.agent
        running = {each.slot for each in agent.observed.containers if each.is_running}
        for slot in {*running, *agent.observed.busy}.difference(unit.slots):
            if deployment_of(slot) != unit.deployment:
                continue
            replica = agent.replica(slot)  # None while its container is being removed
            if replica is None:
                return True
            # An update may have taken a volume from the replica, but not yet from its container.
            mounts = (e.named_volumes for e in agent.observed.containers if e.slot == slot)
            if volumes.named_volumes(replica.workload).union(*mounts) & {*unit.all_volumes}:
                return True
        return False

    def _with_revision(self, local: LocalReplicas, deployment: str) -> LocalReplicas:
        """Return ``local`` with the deployment's newest revision on this device, and its health.

        All of the deployment's local replicas count, including those of other units.
        """
        places = [each for each in self.agent.assigned.values() if each.deployment == deployment]
        revision = max((each.version for each in places), default=0)
        current = {e.slot: e for e in self.agent.observed.statuses if e.version == revision}
        statuses = [current.get(each.slot) for each in places]
        return replace(
            local,
            revision=revision,
            has_healthy_revision=all(each and each.healthy for each in statuses),
            has_failed_revision=any(each and each.state in FAILING_STATES for each in statuses),
        )


def _finished_jobs(spec: UnitSpec, statuses: Mapping[str, ReplicaStatus]) -> dict[str, int]:
    """Map each of a unit's finished run-once jobs to the revision at which it ran.

    This travels with the data, so that the jobs do not run again after a move. The result is empty
    if any of the jobs uses a host folder, because that output does not move.
    """
    jobs = {slot: each for slot, each in spec.workloads.items() if each.run and each.run.is_once}
    if data_moves.host_folders(jobs.values()):
        return {}
    return {slot: e.ended for slot, e in statuses.items() if slot in jobs and e.ended == e.version}


def _is_updating(status: ReplicaStatus | None, revision: int) -> bool:
    if status is None or status.version < revision:
        return True
    return status.state in {"pulling", "stopping", "starting"} and not status.restarts


def _follows_clients(replica: MovableReplica) -> bool:
    return not replica.is_strict and replica.workload.rejoin == "keep_longest"


def _with_volumes(
    local: LocalReplicas, unit: Unit, stored: Collection[StoredVolume]
) -> LocalReplicas:
    present = {each.volume for each in stored if each.deployment == unit.deployment}
    missing = tuple(each for each in unit.volumes if each not in present)
    removed = tuple(each for each in unit.unmounted if each not in present)
    has_volumes = missing != unit.volumes
    return replace(local, has_volumes=has_volumes, missing_volumes=missing, removed_volumes=removed)


def _known_sick_for(verdict: Verdict, peer: Peer) -> float:
    """Return for how many seconds a neighbour had been failing when it reported itself sick.

    That time counts towards the wait before a takeover.
    """
    if not verdict.cause:
        return 0.0
    # A read-only disk counts from its last good probe, after which it may have taken more writes.
    doubt = PROBE_INTERVAL if verdict.cause == Cause.READ_ONLY_DISK else 0.0
    return max(SICK_AFTER, peer.failure_timeout) - doubt


def silent_neighbours(view: MeshView, now: float) -> frozenset[str]:
    """Return the neighbours that may have shut down, although they are not declared dead yet."""
    suspects = (e for e in view.peers.values() if e.state == "suspect" and not e.restart_grace)
    return frozenset(each.device for each in suspects if now - each.since >= LEAVING_SILENCE)


def _is_reachable(peer: Peer, now: float) -> bool:
    if peer.state == "leaving":
        return now - peer.heard_at < LEAVING_SILENCE
    return peer.is_reachable
