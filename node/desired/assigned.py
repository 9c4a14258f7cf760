"""Checks the replicas that the hub assigns against the deployments that the operator signed.

Rules:

- The operator signs what may run and the hub signs where; a replica needs both.
- An assignment outside the signed limits (labels, sites, replica count, revision) is
  refused and changes nothing.
- A replica is removed only for a cause that the operator signed: a newer revision, a deletion, a
  drain, a label change or a revocation. If an assignment merely omits a replica, the replica keeps
  running.
- A newer revision does not remove a replica taken over by failover, unless the hub has moved it
  since. The hub may not know of the takeover yet.
- A replica may also be removed once its data has been handed to a neighbour.
- A job that shares a volume with a service follows that service, so it may also be
  removed while the service is not on this device.
- With autoscaling, the hub may add and remove replicas above the minimum. A replica taken over by
  failover stays for as long as the site's failover plan lists it.
- `node.rollout.revision_rules` decides which revision may run.
- A device whose join token requires approval runs nothing until an operator has approved it.
"""

from collections.abc import Container, Mapping

from msgspec import Struct, field
from msgspec.structs import replace

from edge.documents import Assignment, Deployment
from edge.model import Facts, ReplicaPlace
from edge.names import deployment_of, workload_of
from edge.placement import facts_labels, slot_kinds, volumes
from edge.trust import Ledger, Refused
from node.rollout import limits, revision_rules
from node.rollout.limits import AssignedReplicas, DeviceStatus, PlacementRules


class ValidatedAssignment(Struct, frozen=True, kw_only=True):
    """The replicas to run, and those that the hub assigned but this device refused."""

    places: AssignedReplicas
    refused: tuple[Refused, ...] = ()
    deferred: AssignedReplicas = field(default_factory=dict)
    """Revision changes that wait for their maintenance window."""


def apply_replica_assignment(
    current: AssignedReplicas, assignment: Assignment | None, rules: PlacementRules
) -> ValidatedAssignment:
    """Return the replicas to run after applying the hub's replica list to ``current``.

    A replica that failover has moved is not counted as a refusal if the hub omits it.
    """
    status = rules.device
    if status.is_revoked or not status.is_ready:
        return ValidatedAssignment(places={})
    valid = _still_valid(current, rules)
    if assignment is None:
        places = {s: e for s, e in valid.items() if not _is_obsolete_takeover(e, rules)}
        return ValidatedAssignment(places=places)
    offered = {place.slot: place for place in assignment.replicas}
    accepted = _accept_offered(valid, offered, rules)
    omitted = {slot: place for slot, place in valid.items() if slot not in offered}
    kept = {
        slot: place for slot, place in omitted.items() if not _may_remove(place, offered, rules)
    }
    slots = {*kept, *offered, *status.ownership.ours} - status.ownership.others
    present = {(deployment_of(slot), workload_of(slot)) for slot in slots}
    kept = {slot: e for slot, e in kept.items() if not _has_lost_service(e, present, rules)}
    refused = tuple(
        _refuse_removal(place)
        for slot, place in kept.items()
        if slot not in status.ownership.failover_replica_ids and not _is_autoscaled(place, rules)
    )
    places = {**kept, **accepted.places}
    return replace(accepted, places=places, refused=(*accepted.refused, *refused))


def apply_failover(
    validated: ValidatedAssignment, before: AssignedReplicas, rules: PlacementRules
) -> ValidatedAssignment:
    """Add the replicas that this device took over by failover, and drop those it handed over.

    Takeovers are also checked against the deployment's signed placement rules. A replica that the
    hub validly removed from this device is not added back.
    """
    ownership = rules.device.ownership
    places = {slot: each for slot, each in validated.places.items() if slot not in ownership.others}
    refused = list(validated.refused)
    for slot, term in sorted(ownership.ours.items()):
        if slot in places:
            places[slot] = replace(places[slot], term=term)
        elif slot not in before:
            place = _taken_over(slot, term, rules)
            if (problem := limits.check_placement_rules(place, rules)) is None:
                places[slot] = place
            else:
                refused.append(problem)
    deferred = {slot: each for slot, each in validated.deferred.items() if slot in places}
    return ValidatedAssignment(places=places, refused=tuple(refused), deferred=deferred)


def failover_candidate_replicas(
    slots: Mapping[str, int], rules: PlacementRules
) -> tuple[ReplicaPlace, ...]:
    """Return other devices' replicas as they would run on this device after a failover."""
    return tuple(_taken_over(slot, term, rules) for slot, term in slots.items())


def _taken_over(slot: str, term: int, rules: PlacementRules) -> ReplicaPlace:
    name = deployment_of(slot)
    workload = workload_of(slot)
    newest = rules.deployments.get(name)
    status = rules.device
    version = 0
    if newest is not None:
        planned = status.planned.get(slot)  # the only source for a replica without failover
        last_revision = status.ownership.versions.get(slot, planned.version if planned else 0)
        version = revision_rules.revision_for_failover(
            newest, last_revision, rules.revisions, status.rollout_gates, status.name
        )
    return ReplicaPlace(slot=slot, deployment=name, workload=workload, version=version, term=term)


def _accept_offered(
    valid: AssignedReplicas, offered: AssignedReplicas, rules: PlacementRules
) -> ValidatedAssignment:
    """Accept the assigned replicas that obey the placement rules; leave the rest unchanged."""
    accepted: dict[str, ReplicaPlace] = {}
    deferred: dict[str, ReplicaPlace] = {}
    refused: list[Refused] = []
    for slot, place in sorted(offered.items()):
        current = valid.get(slot)
        decision = _check_offer(place, current, rules)
        if isinstance(decision, Refused):
            refused.append(decision)
        elif decision.is_deferred:
            deferred[slot] = place
        else:
            accepted[slot] = place
        if current is not None:
            accepted.setdefault(slot, current)
    return ValidatedAssignment(places=accepted, refused=tuple(refused), deferred=deferred)


def _check_offer(
    place: ReplicaPlace, current: ReplicaPlace | None, rules: PlacementRules
) -> Refused | revision_rules.RevisionDecision:
    """Check whether the hub may assign this revision of a replica to this device."""
    newest = rules.deployments.get(place.deployment)
    gates = rules.device.rollout_gates
    if newest is None:
        problem = f"this device has no signed deployment {place.deployment!r}"
        return limits.refuse_placement(place, problem)
    decision = revision_rules.check_revision_change(
        place, current, newest, gates, rules.device.name
    )
    if decision.problem:
        return limits.refuse_placement(place, decision.problem)
    is_unchanged = current is not None and current.version == place.version
    if is_unchanged and not rules.deployment_for_replica(place):
        return decision  # its document was lost, so leave it running
    return limits.check_placement_rules(place, rules) or decision


def _still_valid(current: AssignedReplicas, rules: PlacementRules) -> dict[str, ReplicaPlace]:
    """Return the replicas whose deployment still exists and still allows them on this device."""
    return {
        slot: place
        for slot, place in sorted(current.items())
        if place.deployment in rules.deployments  # no tombstone
        and _is_within_limits(place, rules)
    }


def _is_within_limits(place: ReplicaPlace, rules: PlacementRules) -> bool:
    """Return whether a running replica still meets the placement limits the operator signed.

    An older revision runs until the hub assigns the newer one, but only while this device meets the
    older revision's limits. So a label change takes effect without the hub.
    """
    signed = rules.deployment_for_replica(place)
    return signed is None or limits.check_placement_rules(place, rules) is None


def _may_remove(place: ReplicaPlace, offered: AssignedReplicas, rules: PlacementRules) -> bool:
    """Return whether an update, drain, scale-down or rollback lets the hub remove a replica."""
    newest = rules.deployments[place.deployment]
    is_updated = any(rules.deployment_for_replica(each) is newest for each in offered.values())
    is_taken_over = limits.is_taken_over(place, rules, is_updated=is_updated)
    is_old = newest.version > place.version and not is_taken_over
    is_drained = rules.device.scheduling == "drained"
    is_surplus = place.slot not in rules.device.planned and _is_autoscaled(place, rules)
    is_moved = is_drained or place.slot in rules.device.ownership.handed_over
    return is_old or is_moved or is_surplus or _rollback_removes(place, newest, rules)


def _is_obsolete_takeover(place: ReplicaPlace, rules: PlacementRules) -> bool:
    """Return whether a revision has removed a replica that came by failover.

    If the hub never learned of the takeover, this device may get no assignment that omits it.
    """
    newest = rules.deployments[place.deployment]
    signed = rules.deployment_for_replica(place)
    workload = limits.workload_of_replica(place, signed) if signed else None
    if workload is None or workload.failover == "none" or place.term <= 1:
        return False
    planned = rules.device.planned
    is_in_rollout = place.version == newest.fallback and (place.slot in planned or not planned)
    return limits.workload_of_replica(place, newest) is None and not is_in_rollout


def _has_lost_service(
    place: ReplicaPlace, present: Container[tuple[str, str]], rules: PlacementRules
) -> bool:
    """Return whether a job needs a service's volume, but no such service is on this device."""
    signed = rules.deployment_for_replica(place)
    job = limits.workload_of_replica(place, signed) if signed else None
    if signed is None or job is None or signed.together or slot_kinds.is_per_device(job):
        return False
    services = volumes.services_sharing_volume(signed.workloads, job)
    return bool(services) and not any((signed.name, e.name) in present for e in services)


def _is_autoscaled(place: ReplicaPlace, rules: PlacementRules) -> bool:
    signed = rules.deployment_for_replica(place)
    workload = limits.workload_of_replica(place, signed) if signed else None
    return workload is not None and slot_kinds.is_autoscaled_replica(workload, place.slot)


def _rollback_removes(place: ReplicaPlace, newest: Deployment, rules: PlacementRules) -> bool:
    """Return whether a rollback removes this replica from the device.

    The rollback revision may have fewer replicas, or require other sites or labels.
    """
    back = replace(place, version=newest.fallback)
    signed = rules.deployment_for_replica(back) if newest.fallback else None
    if signed is None or not rules.device.rollout_gates.has_revision_failed(newest):
        return False
    workload = limits.workload_of_replica(back, signed)
    if workload is None or limits.replica_id_problem(back, workload, rules.device):
        return True
    return limits.check_device_eligibility(back, signed, rules.device) is not None


def _refuse_removal(place: ReplicaPlace) -> Refused:
    problem = f"cannot remove {place.slot}: no operator has signed its removal"
    return Refused(reason="takes-away", problem=problem, kind="assignment")


def device_status(ledger: Ledger, me: str, name: str, facts: Facts) -> DeviceStatus:
    """Return the device's site, labels and scheduling state, from its verified documents."""
    node = ledger.nodes.get(me)
    approval = ledger.word_on(me)
    return DeviceStatus(
        name=name,
        site=approval.site if approval else "",
        labels={**(approval.labels if approval else {}), **facts_labels(facts)},
        scheduling=node.scheduling if node else "active",
        is_ready=ledger.may_run(me),
        planned={e.slot: e for e in (ledger.plan.slots if ledger.plan else ())},
        is_revoked=ledger.is_revoked(me),
    )
