"""This node's share: which replicas it runs, by the operator's word and the hub's.

Rules:

- The operator says what may run, the hub says where; only both together start one.
- A place outside what the operator signed (labels, sites, replica count, revision) is
  refused and changes nothing.
- A replica is given up only for a cause the operator signed: a newer deployment, a
  tombstone, this node drained or relabelled, this device revoked. An assignment that
  merely forgets one is refused for that replica: the hub cannot take away.
- A job that shares a volume with a service may also be given up while that service is
  not on this device: it follows the service.
- Of a range of replicas, those above the least are the hub's to give and to take. One
  that was taken over stays for as long as the site's plan has it.
- Which version of a deployment may run is `node.rollout.versions`.
- A device whose voucher waits for approval runs nothing before its node document.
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
    """What to run from now on, and what was refused on the way."""

    places: Places
    refused: tuple[Refused, ...] = ()
    later: Places = field(default_factory=dict)
    """What these slots change to as soon as its window is open."""


def share(held: Places, assignment: Assignment | None, law: Law) -> Share:
    """Return the new share.

    That an assignment knows less than the site has settled is no attempt to take
    something away.
    """
    standing = law.standing
    if standing.is_revoked or not standing.is_ready:
        return Share(places={})
    lasting = _kept(held, law)
    if assignment is None:
        return Share(places=lasting)
    offered = {place.slot: place for place in assignment.replicas}
    taken = _taken(lasting, offered, law)
    kept = {
        slot: place
        for slot, place in lasting.items()
        if slot not in offered and not _has_cause(place, law)
    }
    here = {*kept, *offered, *standing.settled.ours} - standing.settled.others
    present = {(deployment_of(slot), workload_of(slot)) for slot in here}
    kept = {
        slot: place
        for slot, place in kept.items()
        if not _has_lost_service(place, present, law)
    }
    refused = tuple(
        _takes_away(place)
        for slot, place in kept.items()
        if slot not in standing.settled.slots and not _is_extra(place, law)
    )
    return Share(
        places={**kept, **taken.places},
        refused=(*taken.refused, *refused),
        later=taken.later,
    )


def moved(share: Share, before: Places, law: Law) -> Share:
    """Return the share after failover had its word on the slots that move.

    What is taken over is held to the operator's limits like everything else. A slot
    that was here and that the share has dropped had a cause to go: it stays away.
    """
    settled = law.standing.settled
    places = {
        slot: each for slot, each in share.places.items() if slot not in settled.others
    }
    refused = list(share.refused)
    for slot, term in sorted(settled.ours.items()):
        if slot in places:
            places[slot] = msgspec.structs.replace(places[slot], term=term)
        elif slot not in before:
            place = _taken_over(slot, term, law)
            problem = limits.beyond(place, law)
            if problem is None:
                places[slot] = place
            else:
                refused.append(problem)
    later = {slot: each for slot, each in share.later.items() if slot in places}
    return Share(places=places, refused=tuple(refused), later=later)


def taken_over(slots: Mapping[str, int], law: Law) -> tuple[ReplicaPlace, ...]:
    """Return slots of others as places, in the terms they would be taken over in."""
    return tuple(_taken_over(slot, term, law) for slot, term in slots.items())


def _taken_over(slot: str, term: int, law: Law) -> ReplicaPlace:
    name = deployment_of(slot)
    newest, standing = law.deployments.get(name), law.standing
    version = 0
    if newest is not None:
        had = standing.settled.versions.get(slot, 0)
        version = versions.taken_up(
            newest, had, law.revisions, standing.staging, standing.name
        )
    return ReplicaPlace(
        slot=slot,
        deployment=name,
        workload=workload_of(slot),
        version=version,
        term=term,
    )


def _taken(lasting: Places, offered: Places, law: Law) -> Share:
    """Return the offered places that are within limits; a refused one stays as held."""
    taken: dict[str, ReplicaPlace] = {}
    later: dict[str, ReplicaPlace] = {}
    refused: list[Refused] = []
    for slot, place in sorted(offered.items()):
        held = lasting.get(slot)
        ruling = _ruling(place, held, law)
        if isinstance(ruling, Refused):
            refused.append(ruling)
        elif ruling.is_later:
            later[slot] = place
        else:
            taken[slot] = place
        if held is not None:
            taken.setdefault(slot, held)
    return Share(places=taken, refused=tuple(refused), later=later)


def _ruling(
    place: ReplicaPlace, held: ReplicaPlace | None, law: Law
) -> Refused | versions.Ruling:
    """Return whether the hub may put a version into a slot."""
    newest, standing = law.deployments.get(place.deployment), law.standing
    if newest is None:
        problem = f"no operator's deployment {place.deployment!r} is held"
        return limits.refusal(place, problem)
    ruling = versions.rule(place, held, newest, standing.staging, standing.name)
    if ruling.problem:
        return limits.refusal(place, ruling.problem)
    if held is not None and held.version == place.version and not law.signed(place):
        return ruling  # its document was lost: what runs is let be
    return limits.beyond(place, law) or ruling


def _kept(held: Places, law: Law) -> dict[str, ReplicaPlace]:
    """Return the replicas that nothing the operator signed ends by itself."""
    return {
        slot: place
        for slot, place in sorted(held.items())
        if place.deployment in law.deployments  # no tombstone
        and _is_within(place, law)
    }


def _is_within(place: ReplicaPlace, law: Law) -> bool:
    """Return whether a replica that runs is still within what was signed for it.

    One of an older revision stays until the hub says where the newer one goes, but
    only inside its own limits: relabelling a node does not wait for the hub.
    """
    return law.signed(place) is None or limits.beyond(place, law) is None


def _has_cause(place: ReplicaPlace, law: Law) -> bool:
    """Return whether the hub may move this replica away."""
    newest = law.deployments[place.deployment]
    is_old = newest.version > place.version
    is_drained = law.standing.scheduling == "drained"
    is_spare = place.slot not in law.standing.planned and _is_extra(place, law)
    return is_old or is_drained or is_spare or _is_undone(place, newest, law)


def _has_lost_service(
    place: ReplicaPlace, present: Container[tuple[str, str]], law: Law
) -> bool:
    """Return whether a job shares a volume with services, none of them ``present``."""
    signed = law.signed(place)
    job = limits.workload_of(place, signed) if signed else None
    if signed is None or job is None or signed.together or slot_kinds.is_bound(job):
        return False
    services = volumes.followed_services(signed.workloads, job)
    return bool(services) and not any(
        (signed.name, e.name) in present for e in services
    )


def _is_extra(place: ReplicaPlace, law: Law) -> bool:
    signed = law.signed(place)
    workload = limits.workload_of(place, signed) if signed else None
    return workload is not None and slot_kinds.is_extra(workload, place.slot)


def _is_undone(place: ReplicaPlace, newest: Deployment, law: Law) -> bool:
    """Return whether the version before, to which all go back, has no such slot here.

    It may ask for other sites or labels, too: then the slot goes where those are.
    """
    back = msgspec.structs.replace(place, version=newest.fallback)
    signed = law.signed(back) if newest.fallback else None
    if signed is None or not law.standing.staging.has_failed(newest):
        return False
    workload = limits.workload_of(back, signed)
    if workload is None or limits.slot_problem(back, workload, law.standing):
        return True
    return limits.unsuitable(back, signed, law.standing) is not None


def _takes_away(place: ReplicaPlace) -> Refused:
    sentence = f"cannot give up {place.slot}: the hub's assignment names no cause"
    return Refused(reason="takes-away", problem=sentence, kind="assignment")


def device_status(ledger: Ledger, me: str, name: str, facts: Facts) -> Standing:
    """Return the device's site, labels and scheduling state, from its trust ledger."""
    node, word = ledger.nodes.get(me), ledger.word_on(me)
    return Standing(
        name=name,
        site=word.site if word else "",
        labels={**(word.labels if word else {}), **facts_labels(facts)},
        scheduling=node.scheduling if node else "active",
        is_ready=ledger.may_run(me),
        planned=frozenset(e.slot for e in (ledger.plan.slots if ledger.plan else ())),
        is_revoked=ledger.is_revoked(me),
    )
