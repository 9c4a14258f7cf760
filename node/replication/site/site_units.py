"""Finds the units that a device decides about: the site's replicated ones, and its own moves."""

from collections.abc import Collection, Iterator, Mapping

from msgspec import Struct, field
from msgspec.structs import replace

from edge.documents import Deployment
from edge.model import Workload
from edge.names import Slot
from edge.placement import data_moves, slot_kinds, volumes
from edge.placement.replica_revisions import is_outgoing, replica_spec
from node.replication.model.inputs import MoveRequest
from node.replication.model.models import Unit
from node.replication.model.records import UnitRecord
from node.replication.site import units
from node.replication.site.layout_edits.regrouping import Grouping, Regroup
from node.replication.site.observation import SiteObservation
from node.replication.site.units import UnitSpec

ReplicaSpecs = Mapping[str, tuple[Deployment, Workload]]
"""Replica ID → the revision that it runs and its workload, oldest revision first."""


class SiteUnits(Struct, frozen=True, kw_only=True):
    """The units of one step, by ID."""

    specs: dict[str, UnitSpec] = field(default_factory=dict)
    requests: dict[str, MoveRequest] = field(default_factory=dict)
    offered: set[Slot] = field(default_factory=set)
    """The drained replicas that have no data."""
    regroups: list[Regroup] = field(default_factory=list)
    """The next change of each deployment's records."""


def find_units(
    site: SiteObservation, records: Collection[UnitRecord], joinable: Collection[str]
) -> SiteUnits:
    """Return the units; ``joinable`` is as in `Grouping`."""
    result = SiteUnits()
    replicas = _replica_specs(site)
    deployments = _deployments_in_use(site.agent.ledger.deployments, replicas)
    for record in records:
        spec = units.describe_unit(record.unit, deployments)
        is_detached = record.history.is_retired or spec.settings is not None
        is_detached = is_detached or _is_unmounted(record.unit, deployments)
        detached = UnitSpec(unit=record.unit, is_detached=True)
        result.specs[record.unit.id] = detached if is_detached else spec
    excluded = set(_removed_without_data(replicas, deployments))
    slots = {*site.failover.planned, *site.agent.assigned} - excluded
    running = list(units.replicated_units(deployments, slots))
    running += _outgoing_units(replicas, deployments, running)
    names = {e.unit.deployment for e in running} | {e.unit.deployment for e in records}
    groupings = list(_per_device_groupings(site, deployments, records, joinable))
    for name in sorted(names & deployments.keys()):
        own = [e for e in records if e.unit.deployment == name and not e.unit.is_per_device]
        specs = [each for each in running if each.unit.deployment == name]
        groupings.append(_grouping(site, deployments[name], specs, own, joinable))
    for grouping in groupings:
        result.specs.update(grouping.parts())
        if change := grouping.next_change():
            result.regroups.append(change)
    _add_move_requests(result, site, deployments, excluded)
    result.offered.update(_drained_outgoing_replicas(site, replicas, deployments))
    return result


def _is_unmounted(unit: Unit, deployments: Mapping[str, Deployment]) -> bool:
    """Return whether an edit or a rollback has unmounted all of a unit's volumes.

    The unit's record then stays, as after a deletion, so that a later revision finds the newest
    data.
    """
    if unit.deployment not in deployments:
        return False
    mounted = volumes.all_named_volumes(deployments[unit.deployment].workloads)
    return bool(unit.volumes) and mounted.isdisjoint(unit.volumes)


def deployments_in_use(site: SiteObservation) -> Mapping[str, Deployment]:
    """Return the deployments, with each workload at the revision that it runs at this site."""
    return _deployments_in_use(site.agent.ledger.deployments, _replica_specs(site))


def _replica_specs(site: SiteObservation) -> ReplicaSpecs:
    agent = site.agent
    versions = {str(slot): each for slot, each in site.failover.versions.items()}
    recorded = agent.site_decision.ownership.recorded
    for slot in versions.keys() & recorded.keys():
        if replica_spec(slot, recorded[slot], agent.revisions):
            versions[slot] = recorded[slot]
    versions |= {slot: each.version for slot, each in agent.assigned.items()}
    return {
        slot: spec
        for slot, version in sorted(versions.items(), key=lambda each: each[1])
        if (spec := replica_spec(slot, version, agent.revisions))
    }


def _deployments_in_use(
    newest: Mapping[str, Deployment], replicas: ReplicaSpecs
) -> Mapping[str, Deployment]:
    result = dict(newest)
    running = [each for each in replicas.values() if each[0].name in newest]
    for name in {each.name for each, _ in running if each.version < newest[each.name].version}:
        result[name] = combine_revisions(newest[name], [e for e in running if e[0].name == name])
    return result


def combine_revisions(newest: Deployment, running: list[tuple[Deployment, Workload]]) -> Deployment:
    """Combine the revisions of a deployment's replicas, which are sorted oldest first."""
    replicated = [each for each in running if each[1].replication]
    with_data = [each for each in running if volumes.named_volumes(each[1])]
    latest, _ = (replicated or with_data or running)[-1]
    if not newest.fallback:  # the newest applies at once, and may ask for a move
        return latest if replicated and not units.groups_alike(latest, newest) else newest
    if latest.together:
        return _with_dropped_members_stopped(latest, running[-1][0])
    workloads = dict(latest.workloads_by_name)
    for _, workload in with_data:
        mounted = volumes.all_named_volumes(workloads.values())
        if workload.name in workloads or volumes.named_volumes(workload).isdisjoint(mounted):
            workloads[workload.name] = workload
    return replace(latest, workloads=tuple(workloads.values()))


def _with_dropped_members_stopped(group: Deployment, updated: Deployment) -> Deployment:
    """Mark the members that a group's update has dropped as stopped.

    They run until the rollout ends, but do not fail over. So the data must follow the others.
    """
    if updated.version == group.version or not updated.together:
        return group
    workloads = (
        each if each.name in updated.workloads_by_name else replace(each, replicas=0, every="")
        for each in group.workloads
    )
    return replace(group, workloads=tuple(workloads))


def _removed_without_data(
    replicas: ReplicaSpecs, deployments: Mapping[str, Deployment]
) -> Iterator[str]:
    """Yield the replicas without data that a rollout removes from a newly replicated workload.

    They run until the rollout ends. In the unit, they would hold an empty original on their device.
    """
    for slot, (revision, workload) in replicas.items():
        current = deployments.get(revision.name, revision)
        update = current.workloads_by_name.get(workload.name)
        if update is None or slot_kinds.workload_has_replica(update, slot):
            continue
        if volumes.named_volumes(workload) or data_moves.replication_settings(revision, workload):
            continue
        is_replicated = data_moves.replication_settings(current, update)
        if is_replicated and is_outgoing(revision.version, current):
            yield slot


def _outgoing_units(
    replicas: ReplicaSpecs, deployments: Mapping[str, Deployment], running: list[UnitSpec]
) -> list[UnitSpec]:
    """Return the units that a rollout removes, which run beside the new revision until it ends.

    A replica that was replicated only through its group or a shared volume forms no unit. It would
    take over the record of the workloads that stay.
    """
    removed: dict[tuple[str, int], list[str]] = {}
    for slot, (revision, workload) in replicas.items():
        current = deployments.get(revision.name)
        is_removed = current is not None and workload.name not in current.workloads_by_name
        if is_removed and is_outgoing(revision.version, current):
            removed.setdefault((revision.name, revision.version), []).append(slot)
    outgoing: list[UnitSpec] = []
    for slots in reversed(removed.values()):
        revision, _ = replicas[slots[0]]
        for spec in units.replicated_units({revision.name: revision}, slots):
            is_replicated = any(each.replication for each in spec.workloads.values())
            if is_replicated and not _overlaps(spec.unit, running + outgoing):
                outgoing.append(spec)
    return outgoing


def _drained_outgoing_replicas(
    site: SiteObservation, replicas: ReplicaSpecs, deployments: Mapping[str, Deployment]
) -> Iterator[Slot]:
    """Yield a drained device's single replicas without data that a rollout is removing."""
    ledger = site.agent.ledger
    node = ledger.nodes.get(ledger.me)
    if node is None or node.scheduling != "drained" or site.stored is None:
        return
    for slot in site.agent.assigned.keys() & replicas.keys():
        revision, workload = replicas[slot]
        current = deployments.get(revision.name, revision)
        if revision.together or workload.name in current.workloads_by_name:
            continue
        for spec in units.local_units({revision.name: revision}, [slot]):
            has_data = units.has_data(spec, site.anonymous_volume_users())
            if is_outgoing(revision.version, current) and not has_data:
                yield Slot(slot)


def _overlaps(unit: Unit, others: list[UnitSpec]) -> bool:
    return any(each.unit.overlaps(unit) for each in others)


def _grouping(
    site: SiteObservation,
    deployment: Deployment,
    running: list[UnitSpec],
    records: list[UnitRecord],
    joinable: Collection[str],
) -> Grouping:
    ledger = site.agent.ledger
    placed = (*site.failover.planned, *site.agent.assigned)
    declared = list(units.declared_units(deployment, ledger.site_of(ledger.me), placed))
    specs = [*running, *_idle_units(declared, running, records)]
    replicated = {name for each in declared if each.settings for name in each.unit.volumes}
    mounted = {name for each in deployment.workloads for name in volumes.named_volumes(each)}
    in_units = {name for each in specs for name in each.unit.volumes}
    return Grouping(
        specs=specs,
        records=[
            record
            for record in records
            if record.history.is_retired or _overlaps(record.unit, specs)
        ],
        announcements=[each for spec in specs for each in site.announcements_about(spec, ())],
        former=[e for e in site.announcements if any(e.key == r.unit.key for r in records)],
        mounted=frozenset((mounted - replicated) | in_units),
        joinable=joinable,
        has_met_peers=site.has_met_peers,
        lost=[device for device, peer in site.failover.view.peers.items() if not peer.is_reachable],
    )


def _per_device_groupings(
    site: SiteObservation,
    deployments: Mapping[str, Deployment],
    records: Collection[UnitRecord],
    joinable: Collection[str],
) -> Iterator[Grouping]:
    """Yield this device's per-device units, which share no history with any other unit."""
    running = list(units.replicated_units(deployments, site.agent.assigned, is_per_device=True))
    for name in sorted({each.unit.deployment for each in running}):
        specs = [each for each in running if each.unit.deployment == name]
        yield Grouping(
            specs=specs,
            records=[e for e in records if e.unit.is_per_device and _overlaps(e.unit, specs)],
            announcements=(),
            mounted=frozenset(volumes.all_named_volumes(deployments[name].workloads)),
            joinable=joinable,
        )


def _idle_units(
    declared: list[UnitSpec], running: list[UnitSpec], records: list[UnitRecord]
) -> Iterator[UnitSpec]:
    """Yield the units with data here that are stopped, unscheduled or no longer replicated."""
    for spec in declared:
        if _overlaps(spec.unit, running):
            continue
        stored = [each.unit for each in records if each.unit.shares_volume(spec.unit)]
        # Other replicas of an unreplicated workload have volumes with the same names.
        is_renamed = any(e.id != spec.unit.id and units.is_first_replica(e) for e in stored)
        if stored and (spec.settings or is_renamed):
            yield spec


def _add_move_requests(
    result: SiteUnits,
    site: SiteObservation,
    deployments: Mapping[str, Deployment],
    excluded: set[str],
) -> None:
    agent = site.agent
    ledger = site.agent.ledger
    failover = site.failover
    node = ledger.nodes.get(ledger.me)
    anonymous = site.anonymous_volume_users()
    is_leaving = site.is_leaving and ledger.me not in failover.in_downtime
    for local in units.local_units(deployments, agent.assigned.keys() - excluded):
        name = local.unit.id
        deployment = deployments[local.unit.deployment]
        known = result.specs.get(name)
        spec = known if known and known.settings else local
        request = units.find_move_request(spec, deployment, node, agent.assigned, ledger.names)
        has_standbys = spec.settings and spec.settings.copies
        can_hand_over = has_standbys and spec.anchors[0] in failover.movable
        if is_leaving and can_hand_over and not (request and request.is_due):
            request = MoveRequest(number=0)
        if request is None or spec.is_part:
            continue
        if units.has_data(spec, anonymous):
            result.specs[name] = spec
            result.requests[name] = request
        elif site.stored is not None and node and units.is_drained_with_data(spec, node):
            result.offered.update(map(Slot, spec.unit.slots))
