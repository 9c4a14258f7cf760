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
    """Map each replica that must not start on a unit's volumes yet to the reason.

    This covers replicas that mount the volumes, but are from another revision than the unit:

    * A replica of an older revision waits if the unit's own replicas mount one of its volumes.
    * A replica that an update adds waits only while the unit itself waits or stops, because the
      update may need it to run.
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
