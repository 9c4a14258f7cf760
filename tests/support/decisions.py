"""Shortcuts to a device's decisions: its desired state, and the holds on its replicas."""

from typing import Any

from msgspec.structs import replace

from edge.documents import Assignment
from node.containers.replica import Replica
from node.desired import decide
from node.desired.decide import DesiredState
from node.desired.inputs import DesiredStateInput
from node.desired.site_decision import FailoverDecision
from node.desired.stages import resolve
from node.reconcile import holds
from node.reconcile.holds import HoldInput
from node.rollout.bake_time import BakeTracker
from node.rollout.limits import AssignedReplicas, PlacementRules
from node.rollout.rollback import RollbackPolicy
from tests.support.replicas import HOST


def desired_state(
    current: AssignedReplicas, assignment: Assignment | None, rules: PlacementRules, **more: Any
) -> DesiredState:
    """Return the decision of a device whose site permits every update."""
    permits = frozenset((slot, version) for slot in current for version in range(10))
    inputs = DesiredStateInput(
        places=current,
        unreadable={},
        assignment=assignment,
        rollback_policy=_policy(rules),
        site=FailoverDecision(ownership=rules.device.ownership, permits=permits),
    )
    return decide.compute_desired_state(replace(inputs, **more))


def takeover_revision(slot: str, rules: PlacementRules) -> int:
    """Return the revision at which a device would take over a replica, or 0."""
    place = resolve.choose_takeover(slot, 2, _policy(rules)).place
    return place.version if place else 0


def with_holds(replica: Replica, **inputs: Any) -> Replica:
    return replace(replica, holds=holds.holds(replica, HoldInput(host=HOST, **inputs)))


def _policy(rules: PlacementRules) -> RollbackPolicy:
    return RollbackPolicy(bake=BakeTracker(), controls={}, limits=rules)
