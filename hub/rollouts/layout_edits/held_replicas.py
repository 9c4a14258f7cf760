"""Finds the replicas that a rollout must not update or start yet after a layout edit."""

from collections.abc import Collection, Iterator

from edge.names import NodeName, Slot
from hub.placement import moves
from hub.placement.layout_edits import remounts
from hub.rollouts.inputs import FleetSnapshot, LeavingReplicas, RolloutSpec
from hub.rollouts.models import RolloutReplica


def replicas_awaiting_data(spec: RolloutSpec, snapshot: FleetSnapshot) -> Iterator[Slot]:
    """Yield the replicas whose update needs volumes on another device, which is unavailable."""
    for slot in (each.slot for each in snapshot.unplaced if each.waits_for):
        new = moves.find_replica_spec({spec.newest.name: spec.newest}, slot)
        for place in snapshot.previous_places.get(slot, {}).values():
            old = spec.outgoing_spec(slot, place.version)
            if remounts.mounts_other_volumes(old, new, place):
                yield slot


def withheld_replicas(
    spec: RolloutSpec,
    snapshot: FleetSnapshot,
    units: Collection[RolloutReplica],
    leaving: LeavingReplicas,
) -> Iterator[str]:
    """Yield the replicas that must stay unassigned, as an unfinished rollout removed them.

    For example, revision 2 has renamed ``a`` to ``b`` at one site, when revision 3 supersedes it.
    The rollback target, revision 1, still has ``a``. If ``a`` started again at that site, it would
    run beside ``b``, or apart from its ``together`` group.
    """
    superseded = {each.version for each in spec.superseded.values()}
    by_site: dict[str, set[int]] = {}
    for unit in units:
        if unit.assigned in superseded and unit.assigned > spec.newest.fallback:
            by_site.setdefault(unit.site, set()).add(unit.assigned)
    for node, replicas in leaving.items():
        versions = superseded & {revision.version for revision, _ in replicas.values()}
        by_site.setdefault(snapshot.statuses[NodeName(node)].site, set()).update(versions)
    for unit in (each for each in units if each.slot not in snapshot.previous_places):
        at_site = by_site.get(unit.site, ())
        if not all(spec.is_in_superseded_revision(unit.slot, each) for each in at_site):
            yield unit.slot
