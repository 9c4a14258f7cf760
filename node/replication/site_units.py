"""Finds the units that a device decides about: the site's replicated ones, and its own moves."""

from collections.abc import Collection, Iterator, Mapping

from msgspec import Struct, field
from msgspec.structs import replace

from edge.documents import Deployment
from edge.names import Slot, deployment_of, workload_of
from edge.placement import volumes
from node.replication import units
from node.replication.inputs import MoveRequest
from node.replication.models import Unit
from node.replication.observation import SiteObservation
from node.replication.records import UnitRecord
from node.replication.regrouping import Grouping, Regroup
from node.replication.units import UnitSpec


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
    deployments = _deployments_in_use(site)
    for record in records:
        spec = units.describe_unit(record.unit, deployments)
        is_detached = record.history.is_retired or spec.settings is not None
        detached = UnitSpec(unit=record.unit, is_detached=True)
        result.specs[record.unit.id] = detached if is_detached else spec
    slots = (*site.failover.planned, *site.agent.assigned)
    running = list(units.replicated_units(deployments, slots))
    running += _outgoing_units(site, deployments, running)
    names = {e.unit.deployment for e in running} | {e.unit.deployment for e in records}
    for name in sorted(names & deployments.keys()):
        own = [each for each in records if each.unit.deployment == name]
        specs = [each for each in running if each.unit.deployment == name]
        grouping = _grouping(site, deployments[name], specs, own, joinable)
        result.specs.update(grouping.parts())
        if change := grouping.next_change():
            result.regroups.append(change)
    _add_move_requests(result, site, deployments)
    return result


def _deployments_in_use(site: SiteObservation) -> Mapping[str, Deployment]:
    """Return the newest revisions, or older ones that still run and have different units."""
    agent = site.agent
    newest = agent.ledger.deployments
    running: dict[str, Deployment] = {}
    versions = _running_revisions(site)
    for slot, version in sorted(versions.items(), key=lambda each: each[1]):
        name = deployment_of(slot)
        workload = workload_of(slot)
        revision = agent.revisions.get((name, version))
        if revision is None:
            continue
        workloads = revision.workloads
        if name in newest and newest[name].fallback == version:
            workloads += newest[name].workloads
        if any(each.replicate and each.name == workload for each in workloads):
            running[name] = revision
    older = {k: v for k, v in running.items() if k in newest and v.version < newest[k].version}
    result = dict(newest)
    for name in running.keys() & newest.keys():
        if name in older and not units.groups_alike(older[name], newest[name]):
            result[name] = older[name]
        elif previous := agent.revisions.get((name, newest[name].fallback)):
            result[name] = _with_running_settings(newest[name], previous, versions)
    return result


def _with_running_settings(
    newest: Deployment, previous: Deployment, versions: Mapping[str, int]
) -> Deployment:
    """Return ``newest`` with the replication settings of the workloads that run ``previous``."""
    waiting = {
        workload_of(slot)
        for slot, version in versions.items()
        if (deployment_of(slot), version) == (previous.name, previous.version)
    }
    settings = {e.name: e.replicate for e in previous.workloads if e.name in waiting}
    workloads = tuple(
        replace(each, replicate=old)
        if each.replicate and (old := settings.get(each.name))
        else each
        for each in newest.workloads
    )
    return newest if workloads == newest.workloads else replace(newest, workloads=workloads)


def _outgoing_units(
    site: SiteObservation, deployments: Mapping[str, Deployment], running: list[UnitSpec]
) -> list[UnitSpec]:
    """Return the units that a rollout removes, which run beside the new revision until it ends."""
    stored = (site.agent.revisions.get((name, e.fallback)) for name, e in deployments.items())
    previous = {each.name: each for each in stored if each}
    if not previous:
        return []
    slots = [
        slot
        for slot, version in _running_revisions(site).items()
        if (revision := previous.get(deployment_of(slot))) and revision.version == version
        if workload_of(slot) not in deployments[revision.name].workloads_by_name
    ]
    return [e for e in units.replicated_units(previous, slots) if not _overlaps(e.unit, running)]


def _overlaps(unit: Unit, others: list[UnitSpec]) -> bool:
    return any(each.unit.overlaps(unit) for each in others)


def _running_revisions(site: SiteObservation) -> dict[str, int]:
    versions = {str(slot): each for slot, each in site.failover.versions.items()}
    return versions | {slot: each.version for slot, each in site.agent.assigned.items()}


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
    result: SiteUnits, site: SiteObservation, deployments: Mapping[str, Deployment]
) -> None:
    agent = site.agent
    ledger = site.agent.ledger
    failover = site.failover
    node = ledger.nodes.get(ledger.me)
    anonymous = site.anonymous_volume_users()
    is_leaving = site.is_leaving and ledger.me not in failover.in_downtime
    for local in units.local_units(deployments, agent.assigned):
        name = local.unit.id
        deployment = deployments[local.unit.deployment]
        known = result.specs.get(name)
        spec = known if known and known.settings else local
        request = units.find_move_request(spec, deployment, node, agent.assigned, ledger.names)
        can_hand_over = spec.settings and spec.anchors[0] in failover.movable
        if is_leaving and can_hand_over and not (request and request.is_due):
            request = MoveRequest(number=0)
        if request is None or spec.is_part:
            continue
        if units.has_data(spec, anonymous):
            result.specs[name] = spec
            result.requests[name] = request
        elif site.stored is not None and node and units.is_drained_with_data(spec, node):
            result.offered.update(map(Slot, spec.unit.slots))
