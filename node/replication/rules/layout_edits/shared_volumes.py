"""Keeps a replica of another revision from starting on replicated volumes during an update."""

from collections.abc import Collection

from edge.names import workload_of
from edge.placement.volumes import named_volumes
from node.containers.replica import Replica
from node.replication.model.inputs import UnitDecision, UnitInput

SUPERSEDED = "its volumes belong to a replica of a later revision"


def waits_outside_unit(
    inputs: UnitInput, decision: UnitDecision, replicas: Collection[Replica]
) -> dict[str, str]:
    """Return the replicas that must wait because they mount a unit's volumes from outside the unit.

    The result maps each replica ID to the reason. Such a replica belongs to another revision than
    the unit. If its revision is older, it must not start on volumes that the unit's replicas mount.
    If an update adds it, it waits only while the unit itself waits or stops, because the update may
    need it to run.
    """
    if not (inputs.settings and (inputs.owner or inputs.local.is_assigned)):
        return {}  # after a rollback, the unit's own replicas may never come
    unit = inputs.unit
    reason = decision.wait or decision.stop
    waits: dict[str, str] = {}
    for user in replicas:
        if user.deployment != unit.deployment or user.slot in unit.slots:
            continue
        if ("@" in user.slot) != unit.is_per_device:
            continue
        mounted = named_volumes(user.workload)
        if mounted.isdisjoint(unit.all_volumes):
            continue
        if user.version < inputs.newest.number and not mounted.isdisjoint(unit.volumes):
            waits[user.slot] = SUPERSEDED
        elif reason and user.workload.name not in map(workload_of, unit.slots):
            waits[user.slot] = reason
    return waits
