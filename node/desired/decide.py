"""Computes which replicas this device should run, as a pure function.

The inputs are the operator's signed deployments, the hub's replica assignment, the site's failover
decisions, and the revisions that failed their health checks on this device. `node.desired.agent`
saves the result before anything acts on it.
"""

from collections.abc import Mapping

from msgspec import Struct, field, structs

from edge.documents import Assignment
from edge.model import ReplicaPlace
from edge.trust import Refused
from node.containers.replica import OtherRuns
from node.desired import assigned, desired_replicas, update_order
from node.desired.observed import ObservedState
from node.rollout.limits import AssignedReplicas, ReplicaOwnership
from node.rollout.rollback import RollbackPolicy, old_blue_green_replicas
from node.rollout.update_permits import RevisionChange, needs_update_permit


class DataDecision(Struct, frozen=True, kw_only=True):
    """What the state of their data allows replicas to do (`node.replication`)."""

    checked: Mapping[str, int] = field(default_factory=dict)
    """Replica ID → the revision that was considered. With ``replicate``, no other may start."""
    waits: Mapping[str, str] = field(default_factory=dict)
    """Replica ID → why it must not start."""
    stops: Mapping[str, str] = field(default_factory=dict)
    """Replica ID → why it must stop."""
    finished: Mapping[str, int] = field(default_factory=dict)
    """Replica ID → the revision whose one-time jobs have their output in the data already."""
    handed_over: frozenset[str] = frozenset()
    """The replicas whose data is on a neighbour, so that the hub may move them."""
    standby: frozenset[str] = frozenset()
    """The replicas whose data this device has a copy of."""
    stored: frozenset[str] = frozenset()
    """The replicas for whose replicated or moving data this device has any role."""


class FailoverDecision(Struct, frozen=True, kw_only=True):
    """The decision of a site's devices on where replicas run, and which must wait or may update."""

    ownership: ReplicaOwnership = field(default_factory=ReplicaOwnership)
    waits: Mapping[str, str] = field(default_factory=dict)
    """Replica ID → why it must not start yet."""
    lapsed: frozenset[str] = frozenset()
    """Replicas whose lease has lapsed; they must stop immediately."""
    standby: Mapping[str, int] = field(default_factory=dict)
    """Replicas that this device may take over → the takeover counter that it would use."""
    ended: Mapping[str, int] = field(default_factory=dict)
    """Job replica ID → the last run that finished on the job's previous device."""
    other_runs: Mapping[str, OtherRuns] = field(default_factory=dict)
    notes: Mapping[str, str] = field(default_factory=dict)
    """Replica ID of an at-most-once job → the last attempt that any device started."""
    permits: frozenset[tuple[str, int]] = frozenset()
    """Replicas that may be stopped for an update now, each with its new revision."""
    stopping: frozenset[str] = frozenset()
    """The services that stop, and the jobs that do not start, because the device reboots."""
    data: DataDecision = field(default_factory=DataDecision)


class DesiredStateInput(Struct, frozen=True, kw_only=True):
    """Everything that the desired state is computed from."""

    places: AssignedReplicas
    """The replicas that are currently assigned to this device, by replica ID."""
    unreadable: AssignedReplicas
    """Replicas whose newest deployment revision is corrupt on disk; they keep running."""
    assignment: Assignment | None
    rollback_policy: RollbackPolicy
    site: FailoverDecision
    observed: ObservedState = field(default_factory=ObservedState)
    """The replicas' latest state, which updates of their dependants wait for."""


class DesiredState(Struct, frozen=True, kw_only=True):
    """The replicas that this device should run, and the pending changes."""

    places: dict[str, ReplicaPlace]
    offered: frozenset[str]
    """Replicas assigned by the hub, before failover is applied."""
    given_up: frozenset[str]
    """Replicas that this device took over in a failover, but an operator has since removed."""
    deferred: AssignedReplicas
    """Revision changes that wait for their maintenance window."""
    disruptive_updates: AssignedReplicas
    """Updates that stop a replica, and so must fit into the site's disruption budget."""
    awaiting_permit: AssignedReplicas
    """Updates that the disruption budget does not allow yet; the old replicas keep running."""
    awaiting_dependencies: AssignedReplicas
    """Updates that wait for a dependency (``needs``); the old replicas keep running."""
    blocked_by: Mapping[str, str]
    """Replica ID → the workload that its update waits for."""
    refused: tuple[Refused, ...]


def compute_desired_state(inputs: DesiredStateInput) -> DesiredState:
    """Return the replicas to run, after applying assignment, failover and rollback."""
    limits = inputs.rollback_policy.limits
    site = inputs.site
    validated = assigned.apply_replica_assignment(inputs.places, inputs.assignment, limits)
    offered = frozenset(validated.places)
    given_up = frozenset(site.ownership.ours) & inputs.places.keys() - offered
    validated = assigned.apply_failover(validated, inputs.places, limits)
    places = {**inputs.unreadable, **validated.places}
    places = inputs.rollback_policy.roll_back_failed_revisions(places, inputs.places)
    blocked = update_order.blocked_updates(places, inputs.places, limits.revisions, inputs.observed)
    held = {slot: places[slot] for slot in blocked}
    updates = {s: e for s, e in places.items() if s not in held and _needs_permit(e, inputs)}
    waiting = {s: each for s, each in updates.items() if (s, each.version) not in site.permits}
    for slot, each in (held | waiting).items():
        places[slot] = structs.replace(each, version=inputs.places[slot].version)
    return DesiredState(
        places=places,
        offered=offered,
        given_up=given_up,
        deferred=validated.deferred,
        disruptive_updates=updates,
        awaiting_permit=waiting,
        awaiting_dependencies=held,
        blocked_by=blocked,
        refused=validated.refused,
    )


def _starts_first(place: ReplicaPlace, inputs: DesiredStateInput) -> bool:
    revisions = inputs.rollback_policy.limits.revisions
    observed = inputs.observed
    may_have_volumes = observed.has_image_volumes(place.slot) or not observed.is_complete
    if may_have_volumes and desired_replicas.stops_for_image_volumes(place, revisions):
        return False
    return desired_replicas.starts_new_before_stopping_old(place, revisions)


def _needs_permit(place: ReplicaPlace, inputs: DesiredStateInput) -> bool:
    """Return whether an update stops a replica and so counts against the disruption budget."""
    bake = inputs.rollback_policy.bake
    limits = inputs.rollback_policy.limits
    current = inputs.places.get(place.slot)
    change = RevisionChange(
        place=place,
        current=current,
        newest=limits.deployments.get(place.deployment),
        has_failed=current is not None and bake.has_failed(current.slot, current.version),
        starts_first=_starts_first(place, inputs),
        is_running_as_blue=place in old_blue_green_replicas(inputs.places, bake.state),
    )
    return needs_update_permit(change)
