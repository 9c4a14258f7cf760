"""The input of `node.desired.decide.compute_desired_state`, which the agent collects."""

from collections.abc import Mapping

from msgspec import Struct, field

from edge.documents import Assignment, SiteStop
from edge.model import ReplicaPlace
from node.desired.observed import ObservedState
from node.desired.restart_requests import RestartHolds
from node.desired.site_decision import FailoverDecision
from node.rollout.limits import AssignedReplicas
from node.rollout.rollback import RollbackPolicy


class DesiredStateInput(Struct, frozen=True, kw_only=True):
    """Everything that the desired state is computed from."""

    places: AssignedReplicas
    """The replicas that are currently assigned to this device, by replica ID."""
    unreadable: AssignedReplicas
    """Replicas whose newest deployment revision is corrupt on disk; they keep running."""
    assignment: Assignment | None
    removed: tuple[ReplicaPlace, ...] = ()
    """Replicas that ran here, and that the newest revision in an offline bundle no longer has."""
    rollback_policy: RollbackPolicy
    site: FailoverDecision
    observed: ObservedState = field(default_factory=ObservedState)
    """The replicas' latest state, which updates of their dependants wait for."""
    secret_versions: Mapping[str, int] = {}
    """The secrets that this device can decrypt, by full name."""
    stops: tuple[SiteStop, ...] = ()
    """The stops at this device's site."""
    restart_holds: RestartHolds = {}
