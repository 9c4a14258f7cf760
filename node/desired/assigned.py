"""Validates the hub's assignment against the limits that the operator signed.

Rules:

- The operator signs what may run and the hub signs where; a replica needs both.
- An assignment outside the signed limits (labels, sites, replica count, revision) is
  refused and changes nothing.
- A replica is removed only for a cause that the operator signed: a newer revision, a
  tombstone, a drain, a label change or a revocation. If an assignment merely omits a
  replica, the replica keeps running.
- A job that shares a volume with a service follows that service, so it may also be
  removed while the service is not on this device.
- With autoscaling, the hub may add and remove replicas above the minimum. One that was
  taken over stays for as long as it is in the site plan.
- `node.rollout.revision_rules` decides which revision may run.
- A device whose voucher needs approval runs nothing until it has a node document.
"""

from collections.abc import Container, Mapping

import msgspec
from msgspec import Struct, field

from edge.documents import Assignment, Deployment
from edge.model import Facts, ReplicaPlace
from edge.names import deployment_of, workload_of
from edge.placement import facts_labels, slot_kinds, volumes
from edge.trust import Ledger, Refused
from node.rollout import limits, versions
from node.rollout.limits import Law, Places, Standing


class Share(Struct, frozen=True, kw_only=True):
    """The slots to run, and the parts of the assignment that were refused."""

    places: Places
    refused: tuple[Refused, ...] = ()
    later: Places = field(default_factory=dict)
    """Revision changes that wait for their maintenance window."""


def share(current: Places, assignment: Assignment | None, rules: Law) -> Share:
    """Return the slots to run after applying the hub's assignment to ``current``.

    A slot that failover has moved is not counted as a refusal if the hub omits it.
    """
    status = rules.standing
    if status.is_revoked or not status.is_ready:
        return Share(places={})
    valid = _still_valid(current, rules)
    if assignment is None:
        return Share(places=valid)
    offered = {place.slot: place for place in assignment.replicas}
    accepted = _accept_offered(valid, offered, rules)
    retained = {
        slot: place
        for slot, place in valid.items()
        if slot not in offered and not _has_cause(place, rules)
    }
    slots = {*retained, *offered, *status.settled.ours} - status.settled.others
    present = {(deployment_of(slot), workload_of(slot)) for slot in slots}
    retained = {
        slot: place
        for slot, place in retained.items()
        if not _has_lost_service(place, present, rules)
    }
    refused = tuple(
        _takes_away(place)
        for slot, place in retained.items()
        if slot not in status.settled.slots and not _is_extra(place, rules)
    )
    return Share(
        places={**retained, **accepted.places},
        refused=(*accepted.refused, *refused),
        later=accepted.later,
    )


def moved(validated: Share, before: Places, rules: Law) -> Share:
    """Add the slots that this device took over, and drop those that it handed over.

    Takeovers are checked against the signed limits too. A slot that was here and that
    the assignment removed for a valid cause is not added back.
    """
    settled = rules.standing.settled
    places = {
        slot: each
        for slot, each in validated.places.items()
        if slot not in settled.others
    }
    refused = list(validated.refused)
    for slot, term in sorted(settled.ours.items()):
        if slot in places:
            places[slot] = msgspec.structs.replace(places[slot], term=term)
        elif slot not in before:
            place = _taken_over(slot, term, rules)
            problem = limits.beyond(place, rules)
            if problem is None:
                places[slot] = place
            else:
                refused.append(problem)
    later = {slot: each for slot, each in validated.later.items() if slot in places}
    return Share(places=places, refused=tuple(refused), later=later)


def taken_over(slots: Mapping[str, int], rules: Law) -> tuple[ReplicaPlace, ...]:
    """Return other devices' slots as they would run here after a takeover."""
    return tuple(_taken_over(slot, term, rules) for slot, term in slots.items())


def _taken_over(slot: str, term: int, rules: Law) -> ReplicaPlace:
    name = deployment_of(slot)
    newest, status = rules.deployments.get(name), rules.standing
    version = 0
    if newest is not None:
        last_revision = status.settled.versions.get(slot, 0)
        version = versions.taken_up(
            newest, last_revision, rules.revisions, status.staging, status.name
        )
    return ReplicaPlace(
        slot=slot,
        deployment=name,
        workload=workload_of(slot),
        version=version,
        term=term,
    )


def _accept_offered(valid: Places, offered: Places, rules: Law) -> Share:
    """Return the offered slots within limits; a refused one keeps its revision."""
    accepted: dict[str, ReplicaPlace] = {}
    deferred: dict[str, ReplicaPlace] = {}
    refused: list[Refused] = []
    for slot, place in sorted(offered.items()):
        current = valid.get(slot)
        decision = _check_offer(place, current, rules)
        if isinstance(decision, Refused):
            refused.append(decision)
        elif decision.is_later:
            deferred[slot] = place
        else:
            accepted[slot] = place
        if current is not None:
            accepted.setdefault(slot, current)
    return Share(places=accepted, refused=tuple(refused), later=deferred)


def _check_offer(
    place: ReplicaPlace, current: ReplicaPlace | None, rules: Law
) -> Refused | versions.Ruling:
    """Return whether the hub may put this revision into the slot."""
    newest, status = (
        rules.deployments.get(place.deployment),
        rules.standing,
    )
    if newest is None:
        problem = f"this device has no signed deployment {place.deployment!r}"
        return limits.refusal(place, problem)
    decision = versions.rule(place, current, newest, status.staging, status.name)
    if decision.problem:
        return limits.refusal(place, decision.problem)
    if (
        current is not None
        and current.version == place.version
        and not rules.signed(place)
    ):
        return decision  # its document was lost, so leave it running
    return limits.beyond(place, rules) or decision


def _still_valid(current: Places, rules: Law) -> dict[str, ReplicaPlace]:
    """Return the current slots that no signed document has ended."""
    return {
        slot: place
        for slot, place in sorted(current.items())
        if place.deployment in rules.deployments  # no tombstone
        and _is_within(place, rules)
    }


def _is_within(place: ReplicaPlace, rules: Law) -> bool:
    """Return whether a running replica is still within its signed limits.

    An older revision stays until the hub assigns the newer one, but only within its own
    limits: a label change takes effect without the hub.
    """
    return rules.signed(place) is None or limits.beyond(place, rules) is None


def _has_cause(place: ReplicaPlace, rules: Law) -> bool:
    """Return whether the hub may move this replica away."""
    newest = rules.deployments[place.deployment]
    is_old = newest.version > place.version
    is_drained = rules.standing.scheduling == "drained"
    is_spare = place.slot not in rules.standing.planned and _is_extra(place, rules)
    return (
        is_old
        or is_drained
        or is_spare
        or _is_dropped_by_rollback(place, newest, rules)
    )


def _has_lost_service(
    place: ReplicaPlace, present: Container[tuple[str, str]], rules: Law
) -> bool:
    """Return whether a job shares a volume with services, none of them ``present``."""
    signed = rules.signed(place)
    job = limits.workload_of(place, signed) if signed else None
    if signed is None or job is None or signed.together or slot_kinds.is_bound(job):
        return False
    services = volumes.followed_services(signed.workloads, job)
    return bool(services) and not any(
        (signed.name, e.name) in present for e in services
    )


def _is_extra(place: ReplicaPlace, rules: Law) -> bool:
    signed = rules.signed(place)
    workload = limits.workload_of(place, signed) if signed else None
    return workload is not None and slot_kinds.is_extra(workload, place.slot)


def _is_dropped_by_rollback(
    place: ReplicaPlace, newest: Deployment, rules: Law
) -> bool:
    """Return whether a rollback removes this slot from the device.

    The rollback revision may have fewer replicas, or require other sites or labels.
    """
    back = msgspec.structs.replace(place, version=newest.fallback)
    signed = rules.signed(back) if newest.fallback else None
    if signed is None or not rules.standing.staging.has_failed(newest):
        return False
    workload = limits.workload_of(back, signed)
    if workload is None or limits.slot_problem(back, workload, rules.standing):
        return True
    return limits.unsuitable(back, signed, rules.standing) is not None


def _takes_away(place: ReplicaPlace) -> Refused:
    sentence = f"cannot remove {place.slot}: no signed change allows the hub to do so"
    return Refused(reason="takes-away", problem=sentence, kind="assignment")


def device_status(ledger: Ledger, me: str, name: str, facts: Facts) -> Standing:
    """Return the device's site, labels and scheduling state, from its trust ledger."""
    node, approval = ledger.nodes.get(me), ledger.word_on(me)
    return Standing(
        name=name,
        site=approval.site if approval else "",
        labels={**(approval.labels if approval else {}), **facts_labels(facts)},
        scheduling=node.scheduling if node else "active",
        is_ready=ledger.may_run(me),
        planned=frozenset(e.slot for e in (ledger.plan.slots if ledger.plan else ())),
        is_revoked=ledger.is_revoked(me),
    )
