"""Keeps a replica out of a new group while its ``strict`` container may still run elsewhere.

If an update moves a replica and ends its ``strict`` mode, no lease orders the two containers. The
hub then leaves the replica unassigned until the old one has stopped (`hub.placement.fencing`).
Without this rule, the rest of the group would start the replica, or follow it to its old device.
"""

from collections.abc import Callable

from edge import site_features
from edge.documents import PlanSlot
from edge.model import ReplicaPlace
from edge.names import Slot, deployment_of
from edge.placement import Ask, colocation
from edge.trust import Ledger

FailoverMode = Callable[[Slot, int], str | None]
"""The signature of `SiteConfig.failover_mode`."""


def is_withheld(
    slot: Slot, version: int, request: Ask, ledger: Ledger, failover_mode: FailoverMode
) -> bool:
    """Return whether the hub seems to leave a ``together`` group's member unassigned on purpose.

    That is assumed if the hub has placed other members at revision ``version`` but not this one,
    and this one may have been ``strict`` before. Its old container may then still run on another
    device. ``request`` has the member's workload and group, and ``failover_mode`` looks up its mode
    in a revision.
    """
    if not (request.beside and site_features.has_transitions(ledger.plan)):
        return False
    placed: list[PlanSlot | ReplicaPlace] = [*ledger.plan_slots, *ledger.assigned_replicas]
    updated = {each.slot for each in placed if each.version >= version}
    if slot in updated or request.workload.failover == "strict":
        return False
    is_group_placed = any(e in updated for e, _ in colocation.colocated_replicas(request, slot))
    return is_group_placed and _may_have_been_strict(slot, ledger, failover_mode)


def _may_have_been_strict(slot: Slot, ledger: Ledger, failover_mode: FailoverMode) -> bool:
    """Return whether a replica was ``strict`` in its previous revision, or may have been.

    If this device lacks that revision, the result is True only for an update without a rollout. A
    device need not keep the previous revision for such an update.
    """
    fallback = ledger.deployments[deployment_of(slot)].fallback
    version = next((each.version for each in ledger.plan_slots if each.slot == slot), fallback)
    mode = failover_mode(slot, version)
    return mode == "strict" if mode else not fallback
