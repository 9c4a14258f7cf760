"""What the API says of nodes, replicas and deployments, in the shapes of `edge.api`.

- A replica is listed where it is assigned or reported; one that is wanted and not
  reported yet is "waiting", one that found no place has no node and says why.
- What a silent device said last is not what is: its replicas are "unknown", not
  healthy. So are those of a device that is dead, though its connection may still stand.
  Where no neighbour can take one over, it says why. A revoked device's are not listed.
"""

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from typing import assert_never

from msgspec import structs

from edge import placement
from edge.api.deployments import (
    DeploymentRow,
    Expected,
    FailureRow,
    Status,
    UnplacedRow,
    log_row,
)
from edge.api.nodes import (
    FactsRow,
    JobRow,
    NeighbourRow,
    NodeRow,
    Nodes,
    ReplicaRow,
    VolumeStatusRow,
)
from edge.documents import schemas
from edge.legible import few
from edge.model import Facts, ReplicaPlace, ReplicaStatus
from edge.names import (
    Slot,
    deployment_of,
    replica_of,
    slot_order,
    workload_of,
)
from edge.placement import Placement, Unmatched, Unplaced
from edge.placement.left_behind import LeftBehind
from hub.api import not_taken_over
from hub.api.not_taken_over import Left
from hub.fleet.devices import Standing
from hub.fleet.neighbours import Contact
from hub.store.state import FleetView

GONE = frozenset({"dead", "leaving"})
"""How a device is connected whose neighbours take over what it had."""
UNKNOWN = {True: Contact(word="heard"), False: Contact(word="offline")}
"""How a device is connected of whom nobody says anything, by whether it reports."""
FIRST_FACTS = frozenset(Facts.__struct_fields__) - {
    each.field for each in schemas.SINCE if each.shape is Facts
}


def nodes(view: FleetView, after: str, limit: int) -> Nodes:
    """Return so many of the devices behind a name."""
    names = [name for name in view.standings if name > after]
    return Nodes(
        nodes=tuple(node(view, view.standings[name]) for name in names[:limit]),
        next=names[limit - 1] if len(names) > limit else "",
    )


def node(view: FleetView, standing: Standing) -> NodeRow:
    """Return what there is to know of a device."""
    report = standing.heard.report if standing.heard else None
    facts = standing.heard.facts if standing.heard else None
    member = view.ledger.members[standing.device]
    document = view.ledger.nodes.get(standing.device)
    link = contact(view, standing)
    issued = (each.issued_at for each in view.issued.get(standing.name, ()))
    return NodeRow(
        name=standing.name,
        id=standing.device,
        site=standing.site,
        labels=dict(sorted(standing.labels.items())),
        state=state(standing, link),
        address=report.address if report else "",
        revisions=_revisions(report.replicas if report else ()),
        last_seen=standing.last_seen,
        facts=_facts(facts) if facts else None,
        device_marks=facts.device_marks if facts else "",
        unlimited=facts.unlimited if facts else (),
        trouble=facts.trouble if facts else "",
        firewall=facts.firewall if facts else "",
        scheduling=standing.scheduling,
        approved=standing.is_approved,
        reporting=standing.is_reporting,
        sealed=tuple(sorted(view.sealed.get(standing.device, ()))),
        voucher=member.member.voucher,
        member=member.digest,
        node_version=document.version if document else 0,
        held={each.stream: each.version for each in report.held} if report else {},
        alarm=view.alarms.get(standing.device, ""),
        reason=link.reason or view.alarms.get(standing.device, "") or standing.trouble,
        joined_at=min(issued, default=0.0),
        schema=standing.schema,
        version=standing.release,
        volumes=_volumes(standing),
        former_slots=tuple(view.former_slots.get(standing.name, ())),
        features=schemas.features(report.schemas) if report else (),
    )


def _volumes(standing: Standing) -> tuple[VolumeStatusRow, ...] | None:
    if standing.volumes is None:
        return None
    return tuple(VolumeStatusRow(**structs.asdict(each)) for each in standing.volumes)


def neighbours(view: FleetView, site: str = "") -> tuple[NeighbourRow, ...]:
    """Return who hears whom at a site, or everywhere, by name."""
    return tuple(
        NeighbourRow(
            node=name,
            peer=each.name,
            site=standing.site,
            state=each.state,
            path=each.path,
            has_hub=each.has_hub,
            reason=each.reason,
            at=standing.heard.at,
        )
        for name, standing in sorted(view.standings.items())
        if standing.heard and site in {"", standing.site} and not standing.is_revoked
        for each in sorted(standing.heard.report.neighbours, key=lambda e: e.name)
    )


def _facts(facts: Facts) -> FactsRow:
    """Return what the first release reads: its `edgectl` refuses any other field."""
    return FactsRow(**{name: getattr(facts, name) for name in FIRST_FACTS})


def replicas(view: FleetView, deployment: str = "") -> tuple[ReplicaRow, ...]:
    """Return the replicas of one deployment or of all, by slot."""
    prefix, left = f"{deployment}/" if deployment else "", _left(view)
    rows = [
        row
        for standing in view.standings.values()
        if not standing.is_revoked
        for row in _on_node(view, standing, prefix, left)
    ]
    if view.left_behind:
        rows = _with_left_behind(rows, view.left_behind)
    rows += [
        _nowhere(view, each)
        for each in (*view.placement.unplaced, *view.placement.waiting)
        if deployment in {"", deployment_of(each.slot)}
    ]
    return tuple(sorted(rows, key=lambda row: (slot_order(row.slot), row.node)))


def _with_left_behind(
    rows: Iterable[ReplicaRow], volumes: Iterable[LeftBehind]
) -> list[ReplicaRow]:
    """Return the rows; a replica that runs without its data names where that is."""
    nodes: dict[tuple[str, str], str] = {(e.slot, e.runs_on): e.node for e in volumes}
    return [
        structs.replace(row, data_left_on=node)
        if (node := nodes.get((row.slot, row.node)))
        else row
        for row in rows
    ]


def deployment(view: FleetView, name: str) -> Status | None:
    """Return how a deployment stands, None if there never was one of that name."""
    kept = view.shelf.get(f"deployment/{name}")
    if kept is None:
        return None
    return Status(
        name=name,
        version=kept.counter[0],
        digest=kept.digest,
        deleted=name not in view.ledger.deployments,
        expected=tuple(_expected(view, name)),
        unplaced=tuple(_why(each) for each in _failures(view.placement, name)),
        replicas=replicas(view, name),
        failures=tuple(_failing(view, name, kept.counter[0])),
    )


def _failing(view: FleetView, name: str, version: int) -> Iterator[FailureRow]:
    """Yield where a version of a deployment fails, by what devices say."""
    for standing in view.standings.values():
        if standing.heard is None or standing.is_revoked:
            continue
        for each in standing.heard.report.failures:
            if (each.deployment, each.version) == (name, version):
                yield FailureRow(
                    slot=each.slot,
                    node=standing.name,
                    reason=each.reason,
                    log=log_row(each.sealed_log),
                )


def deployments(view: FleetView) -> tuple[DeploymentRow, ...]:
    """Return every deployment there is, in a line each."""
    healthy: Counter[tuple[str, int]] = Counter()
    expected: Counter[str] = Counter()
    for standing in view.standings.values():
        if standing.is_revoked:
            continue
        assignment = view.assignments.get(standing.device)
        for place in assignment.replicas if assignment else ():
            expected[place.deployment] += 1
        if not _is_silent(standing, contact(view, standing)):
            for slot, status in _reported(standing).items():
                healthy[deployment_of(slot), status.version] += status.healthy
    return tuple(
        DeploymentRow(
            name=name,
            version=document.version,
            workloads=tuple(each.name for each in document.workloads),
            expected=expected[name],
            healthy=healthy[name, document.version],
            unplaced=sum(1 for _ in _failures(view.placement, name)),
        )
        for name, document in sorted(view.ledger.deployments.items())
    )


def _reported(standing: Standing) -> dict[str, ReplicaStatus]:
    heard = standing.heard
    return {each.slot: each for each in heard.report.replicas} if heard else {}


def _is_silent(standing: Standing, link: Contact) -> bool:
    return not standing.is_reporting or link.word == "dead"


def state(standing: Standing, link: Contact) -> str:
    """Return the one word for a device: what counts first, then how it is connected."""
    own = standing.state
    is_settled = link.word == "heard" or own in {"revoked", "pending"}
    return own if is_settled else link.word


def contact(view: FleetView, standing: Standing) -> Contact:
    """Return how a device is connected, and who says so."""
    return view.links.get(standing.name) or UNKNOWN[standing.is_reporting]


def _revisions(statuses: Iterable[ReplicaStatus]) -> dict[str, int]:
    found: dict[str, int] = {}
    for each in statuses:
        found[each.deployment] = max(each.version, found.get(each.deployment, 0))
    return dict(sorted(found.items()))


def _on_node(
    view: FleetView,
    standing: Standing,
    prefix: str,
    left: Mapping[str, Left],
) -> Iterator[ReplicaRow]:
    assignment = view.assignments.get(standing.device)
    report = standing.heard.report if standing.heard else None
    wanted = {each.slot: each for each in assignment.replicas} if assignment else {}
    reported = _reported(standing)
    link = contact(view, standing)
    is_silent = _is_silent(standing, link)
    alarm = view.alarms.get(standing.device, "")
    for slot in {**reported, **wanted}:
        if not slot.startswith(prefix):
            continue
        status = reported.get(slot) or _waiting(wanted[slot])
        row = ReplicaRow(
            slot=slot,
            deployment=status.deployment,
            workload=status.workload,
            replica=replica_of(slot),
            revision=status.version,
            state=status.state,
            term=status.term,
            healthy=status.healthy,
            since=status.since,
            restarts=status.restarts,
            reason=status.reason,
            node=standing.name,
            site=standing.site,
            address=report.address if report else "",
            device=standing.device,
            wanted=wanted[slot].version if slot in wanted else 0,
            scale=view.scales.get(f"{status.deployment}/{status.workload}", ""),
            job=JobRow(**structs.asdict(status.job)) if status.job else None,
        )
        if alarm and slot not in reported:
            row = structs.replace(row, reason=alarm)
        if is_silent:
            is_gone = link.word in GONE
            stuck = _homeless(left[standing.site], Slot(slot)) if is_gone else ""
            row = _silent(row, link, stuck)
        elif standing.scheduling == "drained" and slot in wanted:
            stuck = _homeless(left[standing.site], Slot(slot), standing.name)
            stays = f"nobody can take it over: {stuck}" if stuck else row.reason
            row = structs.replace(row, reason=stays)
        yield row


def _waiting(place: ReplicaPlace) -> ReplicaStatus:
    return ReplicaStatus(
        slot=place.slot,
        deployment=place.deployment,
        workload=place.workload,
        version=place.version,
        state="waiting",
        term=place.term,
        reason="assigned, and not reported yet",
    )


def _silent(row: ReplicaRow, link: Contact, stuck: str) -> ReplicaRow:
    word = "offline" if link.word == "heard" else link.word
    reason = f"{row.node} is {word}; it was {row.state} when last heard from"
    reason += f"; nobody can take it over: {stuck}" if stuck else ""
    return structs.replace(row, state="unknown", healthy=False, reason=reason)


def _left(view: FleetView) -> dict[str, Left]:
    """Return who is left at each site that lost a device, or has to do without one."""
    gone = {name for name, link in view.links.items() if link.word in GONE}
    left: dict[str, list[Standing]] = {
        each.site: []
        for name, each in view.standings.items()
        if name in gone or each.scheduling == "drained"
    }
    for name, each in view.standings.items() if left else ():
        is_heard = each.is_reporting and not each.is_revoked
        if is_heard and each.site in left and name not in gone:
            left[each.site].append(each)
    known = not_taken_over.TakeoverInput(
        deployments=view.ledger.deployments,
        assignments=view.assignments,
        sealed=view.sealed,
    )
    return {site: Left(neighbours, known) for site, neighbours in left.items()}


def _homeless(left: Left, slot: Slot, drained: str = "") -> str:
    """Return why none of those left at a site can take a slot over, "" if one can.

    ``drained`` is the device that has it, if that one still runs.
    """
    found = sorted(left.reasons(slot, is_drained=bool(drained)).items())
    return few((f"{n}: {why}" for n, why in found if n != drained), joint="; ")


def _nowhere(view: FleetView, unplaced: Unplaced) -> ReplicaRow:
    owner = deployment_of(unplaced.slot)
    document = view.ledger.deployments.get(owner)
    version = document.version if document else 0
    return ReplicaRow(
        deployment=owner,
        workload=workload_of(unplaced.slot),
        replica=replica_of(unplaced.slot),
        revision=version,
        node="",
        site="",
        state="waiting",
        healthy=False,
        slot=unplaced.slot,
        reason=placement.explain(unplaced),
        wanted=version,
    )


def _expected(view: FleetView, name: str) -> Iterator[Expected]:
    for standing in view.standings.values():
        assignment = view.assignments.get(standing.device)
        if assignment is None or standing.is_revoked:
            continue
        for place in assignment.replicas:
            if place.deployment == name:
                yield Expected(slot=place.slot, node=standing.name, term=place.term)


def _failures(placed: Placement, name: str) -> Iterator[Unplaced | Unmatched]:
    yield from (u for u in placed.unplaced if deployment_of(u.slot) == name)
    yield from (u for u in placed.unmatched if u.deployment == name)


def _why(failure: Unplaced | Unmatched) -> UnplacedRow:
    match failure:
        case Unplaced():
            slot, workload = failure.slot, workload_of(failure.slot)
        case Unmatched():
            slot, workload = Slot(""), failure.workload
        case _:
            assert_never(failure)
    return UnplacedRow(
        slot=slot,
        workload=workload,
        reasons=dict(sorted(failure.reasons.items())),
        problem=placement.explain(failure),
    )
