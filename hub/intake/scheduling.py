"""One run of the scheduler, on a snapshot of the fleet (`hub.intake.decision`)."""

from collections.abc import Iterable, Mapping

from msgspec import Struct
from msgspec.structs import replace

from edge.documents import Deployment, Report
from edge.names import NodeName, Slot
from edge.placement import (
    NodeView,
    Placement,
    data_moves,
    replica_counts,
)
from edge.trust import Ledger
from hub.autoscaling import autoscaler
from hub.autoscaling.autoscaler import AutoscalerInput, AutoscalerStatuses
from hub.fleet import devices, lost_volumes
from hub.fleet.lapsed_revisions import LapsedRevisions, find_lapsed_revisions
from hub.placement import (
    assignments,
    drains,
    offline_sites,
    remounts,
    site_revisions,
    takeovers,
)
from hub.placement.colocation import TakenOverReplicas
from hub.placement.inputs import CurrentPlacement, DesiredPlacement
from hub.placement.moves import DeploymentsToSchedule, SiteKey, awaiting_ports
from hub.placement.site_revisions import Site
from hub.rollouts import (
    empty_waves,
    manager,
    units,
)
from hub.store.state import HubState


class SchedulingSnapshot(Struct, frozen=True, kw_only=True):
    """The state of the fleet at the start of a scheduling decision."""

    statuses: Mapping[NodeName, devices.DeviceStatus]
    reports: Iterable[Report]
    losses: lost_volumes.LossLog | None
    taken_over: TakenOverReplicas
    holders: Mapping[Slot, NodeName]
    last_nodes: Mapping[Slot, NodeName]
    """The device that owns or last owned each replica."""
    sites: Mapping[str, Site]
    held: Mapping[SiteKey, Deployment]
    """The revision of each site under `edgectl rollout hold`."""
    scales: AutoscalerStatuses
    sizes: replica_counts.ReplicaCounts
    exported: frozenset[str]
    """The names of the devices for which an offline bundle is being exported."""
    awaited: frozenset[str]
    """IDs of the other devices that have not connected since their bundle was exported."""


class Schedule(Struct, frozen=True, kw_only=True):
    """The result of one run of the scheduler."""

    targets: DeploymentsToSchedule
    placed: Placement
    current: CurrentPlacement
    desired: DesiredPlacement


def take_snapshot(state: HubState, now: float, exported: frozenset[str]) -> SchedulingSnapshot:
    retired = state.losses.retired_devices
    reports = [each.report for device, each in state.reports.items() if device not in retired]
    last = state.assignments.values()
    statuses = state.device_statuses(now)
    awaited = offline_sites.awaited_devices(state.assignments, state.reports) - exported
    if awaited or exported:
        statuses = offline_sites.as_offline(statuses, awaited | exported)
    sites = site_revisions.find_sites(statuses, state.assignments, state.ledger.plans)
    last_nodes = {slot: owner.node for slot, owner in state.slot_owners.items()}
    targets = state.targets
    held = site_revisions.find_held(state.ledger, state.cache.history)
    lagging = site_revisions.find_lagging(targets.deployments, held, sites, state.cache.history)
    revisions = site_revisions.by_site(targets.deployments, held | lagging, statuses, last_nodes)
    targets = replace(targets, deployments=revisions)
    taken = takeovers.find_new_failovers(state.ledger, state.slot_owners, reports, targets)
    holders = assignments.owners_by_replica(last, state.slot_owners, taken)
    phases = {name: each.step.memory.phase for name, each in state.rollout_states.items()}
    inputs = AutoscalerInput(
        deployments=targets.deployments,
        statuses=statuses,
        assignments=state.assignments,
        rolling=frozenset(name for name in phases if phases[name] not in manager.FINAL_PHASES),
    )
    scaled = autoscaler.decide_replica_counts(inputs, state.scales, now)
    online = {e.device for e in statuses.values() if e.is_reporting and not e.is_report_outdated}
    losses = lost_volumes.update_log(
        state.losses, state.ledger, state.reports, state.backups, online
    )
    return SchedulingSnapshot(
        losses=losses,
        statuses=statuses,
        scales=scaled,
        sizes=replica_counts.count_replicas(each for each in holders if "@" not in each)
        | {name: each.replicas_to_place for name, each in scaled.items()},
        reports=reports,
        taken_over=taken,
        holders=holders,
        last_nodes=last_nodes,
        sites=sites,
        held=held,
        exported=frozenset(name for name, each in statuses.items() if each.device in exported),
        awaited=awaited,
    )


def run_scheduler(
    state: HubState,
    snapshot: SchedulingSnapshot,
    signed: DeploymentsToSchedule,
    lagging: Mapping[SiteKey, Deployment],
    now: float,
) -> Schedule:
    """Choose a device for every replica. ``lagging`` has the revisions that sites have so far."""
    ledger = state.ledger
    targets = signed.with_replica_counts(snapshot.sizes)
    lapsed = find_lapsed_revisions(targets.deployments, ledger, state.cache.history, now)
    placed, views = _place(state, snapshot, targets, lagging, lapsed)
    drain_input = _drain_input(state, snapshot, targets, lapsed)
    inputs = CurrentPlacement(
        fleet=ledger.fleet,
        statuses=snapshot.statuses,
        last=state.assignments,
        slot_owners=state.slot_owners,
        finished_runs=state.finished_runs,
        lease_ends=state.lease_ends,
        in_transit=state.in_transit,
        now=now,
        seq_floors=state.seq_floors,
        taken_over=snapshot.taken_over,
        reported_terms=takeovers.highest_reported_terms(snapshot.reports),
        reports=snapshot.reports,
        backups=state.backups,
        unrestored=(snapshot.losses or state.losses).unrestored,
        plans=ledger.plans,
        voters=ledger.voters,
        handed_over=drains.replicas_drained_by_peers(drain_input, now),
        drain_targets=drains.targets_of_removed_replicas(drain_input, placed.places),
    ).without_removed_sites(snapshot.losses or state.losses)
    desired = DesiredPlacement(
        deployments=targets.deployments,
        places=placed.places,
        generation=generation_of(ledger),
        term=state.term,
        stale_terms=state.stale_terms,
        rolling=targets.rolling,
        previous=targets.previous,
        superseded=targets.superseded,
        history=state.cache.history,
    )
    if not targets.rolling:
        return Schedule(targets=signed, placed=placed, current=inputs, desired=desired)
    settled = assignments.minimise_moves(desired, inputs)
    waves = {
        name: each.memory.wave
        for name, each in state.rollout_records.items()
        if name in targets.previous and each.version == targets.deployments[name].version
    }
    refills = {}
    waiting = {name for name, _ in targets.deployments.lagging}
    if previous := {name: each for name, each in targets.previous.items() if name not in waiting}:
        fleet = units.take_fleet_snapshot(inputs)
        refillable = replace(targets, previous=previous)
        refills = empty_waves.refill_waves(refillable, waves, fleet, views, settled)
    desired = replace(desired, places=settled | refills, refills=refills)
    return Schedule(targets=signed, placed=placed, current=inputs, desired=desired)


def _place(
    state: HubState,
    snapshot: SchedulingSnapshot,
    targets: DeploymentsToSchedule,
    lagging: Mapping[SiteKey, Deployment],
    lapsed: LapsedRevisions,
) -> tuple[Placement, dict[NodeName, NodeView]]:
    """Run the scheduler, which chooses a device for each replica of ``targets``.

    Return the placement, and the devices as the scheduler saw them. ``lapsed`` has the revisions
    whose signing key was removed or has expired.
    """
    sealed = devices.secret_names_by_device(state.ledger)
    sizes = snapshot.sizes
    own = {**snapshot.held, **lagging}
    before = site_revisions.by_site(state.placed, own, snapshot.statuses, snapshot.last_nodes)
    before = before.map(lambda each: replica_counts.with_replica_counts(each, sizes))
    current = site_revisions.held_replicas(before, snapshot.holders)
    current |= remounts.awaiting_volumes(targets, state.assignments.values(), current)
    current |= awaiting_ports(snapshot.statuses.values(), current)
    former = assignments.unassigned_replicas_by_device(state.slot_owners, current)
    views = [
        devices.to_scheduler_node(
            each, sealed.get(each.device, frozenset()), former.get(name, ()), lapsed
        )
        for name, each in snapshot.statuses.items()
        if not each.is_revoked
    ]

    def term_of(slot: Slot) -> int:
        owner = state.slot_owners.get(slot)
        return owner.term if owner else 0

    views = [data_moves.without_old_handovers(each, term_of) for each in views]
    views = [replace(e, reporting=True) if e.name in snapshot.exported else e for e in views]
    first = _renaming(state, targets)
    placed = site_revisions.assign(targets.deployments, views, current, first)
    return placed, {each.name: each for each in views}


def _renaming(state: HubState, targets: DeploymentsToSchedule) -> set[str]:
    """Return the deployments whose new revision removes a workload, and so may be renaming it.

    The scheduler places their new replicas first, so that these get the resources of the removed
    ones.
    """
    return {
        old.name
        for old in (
            *state.placed.values(),
            *state.placed.older,
            *targets.previous.values(),
        )
        if (new := targets.deployments.get(old.name)) and new.version != old.version
        if old.workloads_by_name.keys() - new.workloads_by_name.keys()
    }


def _drain_input(
    state: HubState,
    snapshot: SchedulingSnapshot,
    targets: DeploymentsToSchedule,
    lapsed: LapsedRevisions,
) -> drains.DrainInput:
    ledger = state.ledger
    return drains.DrainInput(
        statuses=snapshot.statuses,
        deployments=targets.deployments,
        outgoing={**targets.superseded, **{(n, e.version): e for n, e in targets.previous.items()}},
        holders=snapshot.holders,
        sealed=devices.secret_names_by_device(ledger),
        plans=ledger.plans,
        drained_at={device: each.issued_at for device, each in ledger.nodes.items()},
        lapsed=lapsed,
    )


def generation_of(ledger: Ledger) -> int:
    return ledger.trust.generation if ledger.trust else 1
