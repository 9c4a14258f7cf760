"""The replicas and volumes that an update removes, which stay until its rollout has ended."""

from collections.abc import Iterator, Mapping

from edge.documents import Deployment
from edge.names import Slot
from edge.placement import data_moves, slot_kinds, volumes
from node.replication.model.models import Unit
from node.replication.site import units
from node.replication.site.observation import SiteObservation
from node.replication.site.revisions_in_use import RevisionsInUse
from node.replication.site.units import UnitSpec


def removed_without_data(in_use: RevisionsInUse) -> Iterator[str]:
    """Yield the replicas without data that a rollout removes from a newly replicated workload.

    They run until the rollout ends. In the unit, they would hold an empty original on their device.
    """
    for slot, (revision, workload) in in_use.outgoing.items():
        current = in_use.deployments[revision.name]
        update = current.workloads_by_name.get(workload.name)
        if update is None or slot_kinds.workload_has_replica(update, slot):
            continue
        if volumes.named_volumes(workload) or data_moves.replication_settings(revision, workload):
            continue
        if data_moves.replication_settings(current, update):
            yield slot


def removed_units(in_use: RevisionsInUse, running: list[UnitSpec]) -> list[UnitSpec]:
    """Return the replicated units of workloads that a rollout is removing but that still run.

    Their data keeps being replicated until they stop. To be included, a unit must meet two
    conditions, or it would compete with the remaining workloads for one stored record:

    * One of its own workloads asks for replication. Inheriting it from a group is not enough.
    * Its volumes are separate from those of the ``running`` units, which stay.
    """
    removed: dict[tuple[str, int], list[str]] = {}
    for slot, (revision, workload) in in_use.outgoing.items():
        if workload.name not in in_use.deployments[revision.name].workloads_by_name:
            removed.setdefault((revision.name, revision.version), []).append(slot)
    outgoing: list[UnitSpec] = []
    for slots in reversed(removed.values()):
        revision, _ = in_use.outgoing[slots[0]]
        for spec in units.replicated_units({revision.name: revision}, slots):
            is_replicated = any(each.replication for each in spec.workloads.values())
            if is_replicated and not units.overlaps_any(spec.unit, running + outgoing):
                outgoing.append(spec)
    return outgoing


def drained_replicas(site: SiteObservation, in_use: RevisionsInUse) -> Iterator[Slot]:
    """Yield the replicas without data that a rollout is removing, if this device is drained.

    Neighbours may take these over at once. Members of a ``together`` group are left out.
    """
    ledger = site.agent.ledger
    node = ledger.nodes.get(ledger.me)
    if node is None or node.scheduling != "drained" or site.stored is None:
        return
    for slot in site.agent.assigned.keys() & in_use.outgoing.keys():
        revision, workload = in_use.outgoing[slot]
        current = in_use.deployments[revision.name]
        if revision.together or workload.name in current.workloads_by_name:
            continue
        for spec in units.local_units({revision.name: revision}, [slot]):
            if not units.has_data(spec, site.anonymous_volume_users()):
                yield Slot(slot)


def is_unmounted(unit: Unit, deployments: Mapping[str, Deployment]) -> bool:
    """Return whether an edit or a rollback has unmounted all of a unit's volumes.

    The unit's record then stays, as after a deletion, so that a later revision finds the newest
    data.
    """
    if unit.deployment not in deployments:
        return False
    mounted = volumes.all_named_volumes(deployments[unit.deployment].workloads)
    return bool(unit.volumes) and mounted.isdisjoint(unit.volumes)
