"""Keeps entries out of assignments and failover plans if an older device could not read them.

Such a device would reject the whole document.
"""

from collections.abc import Iterable

from msgspec.structs import replace

from edge.documents import Plan, schemas
from edge.names import is_numbered_at_site
from edge.secrets import secret_values
from edge.util.text_utils import join_truncated
from hub.fleet.devices import DeviceStatus
from hub.placement.inputs import PlannedReplica


def can_read_id(device: DeviceStatus, slot: str) -> bool:
    """Return False if a downgraded device would reject its whole assignment for this ID."""
    return not (is_numbered_at_site(slot) and 0 < device.schema < schemas.SITE_SCHEMA)


def supported_slots(
    movable: list[PlannedReplica], members: list[DeviceStatus]
) -> tuple[list[PlannedReplica], str]:
    """Return the replicas that all of a site's devices are new enough to fail over.

    The second value is a warning about the other replicas, or "".
    """
    oldest = min(each.schema for each in members)
    supported = [each for each in movable if schemas.replica_id_schema(each.slot.slot) <= oldest]
    if len(supported) == len(movable):
        return movable, ""
    needed = max(schemas.replica_id_schema(each.slot.slot) for each in movable)
    old = [each.name for each in members if each.schema < needed]
    omitted = join_truncated(each.slot.slot for each in movable if each not in supported)
    return supported, f"{omitted} cannot fail over: upgrade edge-node on {join_truncated(old)}"


def with_supported_secrets(plan: Plan, members: Iterable[DeviceStatus]) -> tuple[Plan, str]:
    """Return a plan without per-site secrets if a device cannot read their names, and a warning.

    Their replicas stay in the plan, because a ``strict`` one would otherwise lose its lease.
    """
    old = [each.name for each in members if each.schema < secret_values.SCHEMA]
    names = {name for each in plan.members for name in each.sealed if old and "~" in name}
    if not names:
        return plan, ""
    listed = (replace(e, sealed=tuple(sorted(set(e.sealed) - names))) for e in plan.members)
    problem = f"replicas with secret {join_truncated(sorted(names))} cannot fail over"
    advice = f"upgrade edge-node on {join_truncated(old)}"
    return replace(plan, members=tuple(listed)), f"{problem}: {advice}"
