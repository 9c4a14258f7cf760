"""What is told of documents and decisions of the hub: who, what, where, and why."""

from collections.abc import Iterable, Iterator, Sequence
from itertools import islice

from msgspec import Struct, field

from edge import documents
from edge.documents import Assignment, Deployment, Document, Plan, Tombstone
from edge.documents.voices import Door
from edge.events.parts import Parts
from edge.legible import few
from edge.names import SiteName
from edge.placement import NodeView, explain, volumes
from edge.trust import Ledger
from hub.intake.decision import Decision
from hub.placement import changes, moves
from hub.placement.changes import Change
from hub.rollouts import events
from hub.scaling import scales
from hub.store.state import State

NAMED_MAX = 10
"""Nodes or slots named in one event."""
PLACED_MAX = 100
"""Replicas told of in one decision: a thousand new devices push out nothing else."""


class News(Struct, frozen=True, kw_only=True):
    """An event that waits to be told."""

    kind: str
    subject: str
    text: str
    parts: Parts = field(default_factory=Parts)


def of(state: State, made: Decision) -> list[News]:
    """Return what a decision changes; ``state`` is from before it."""
    found = ways(state.ledger, made.succession.plans)
    return [
        *_places(state, made),
        *islice(_data_left_behind(state, made), PLACED_MAX),
        *_rollouts(state, made),
        *_site_news(made),
        *found,
    ]


def scaled(state: State, made: Decision, now: float) -> Iterator[News]:
    """Yield why replicas come and go with their load."""
    for name, text in scales.news(state.scales, made.scales, now):
        parts = Parts(deployment=name.partition("/")[0])
        yield News(kind="scaled", subject=name, text=text, parts=parts)


def accepted(ledger: Ledger, taken: Iterable[Document]) -> Iterator[News]:
    """Yield the documents that count now, with whoever signed them."""
    for document in taken:
        kind = documents.kind_of(type(document))
        version = ".".join(str(number) for number in document.counter)
        parts = Parts()
        if isinstance(document, Deployment | Tombstone):
            parts["version"] = document.version
        keys = ledger.signed.get(document.stream, frozenset())
        names = sorted(
            ledger.operators[key].name for key in keys & ledger.operators.keys()
        )
        if names:
            parts["operator"] = few(names)
        text = f"accepted {kind} version {version}"
        yield News(kind="accepted", subject=document.stream, text=text, parts=parts)


def signed(own: Sequence[Document]) -> Iterator[News]:
    """Yield whom the hub gave other orders."""
    nodes = [each.node for each in own if isinstance(each, Assignment)]
    sites = [each.site for each in own if isinstance(each, Plan)]
    if nodes:
        parts = Parts(node=nodes[0]) if len(nodes) == 1 else Parts()
        who, text = few(nodes, NAMED_MAX), "signed a new assignment"
        yield News(kind="assigned", subject=who, text=text, parts=parts)
    if sites:
        parts = Parts(site=sites[0]) if len(sites) == 1 else Parts()
        who, text = few(sites, NAMED_MAX), "signed what the site needs alone"
        yield News(kind="planned", subject=who, text=text, parts=parts)


def _places(state: State, made: Decision) -> Iterator[News]:
    before = {each.slot for each in state.placement.unplaced}
    new = (each for each in made.placement.unplaced if each.slot not in before)
    for each in islice(new, NAMED_MAX):
        yield News(kind="unplaced", subject=each.slot, text=explain(each))
    found = changes.of(state.ledger, state.assignments, made.deployments, made.plan)
    for change in islice(found, PLACED_MAX):
        yield _placed(state.ledger, change)
    for slot, held in made.plan.learned.items():
        yield News(
            kind="takeover",
            subject=slot,
            text=f"{held.node} holds it in term {held.term}",
            parts=Parts(node=held.node, term=held.term),
        )


def _data_left_behind(state: State, made: Decision) -> Iterator[News]:
    """Yield the replicas that this decision parts from their data."""
    moved = {
        slot: (state.holdings[slot].node, holding.node)
        for slot, holding in made.plan.holdings.items()
        if slot in state.holdings and state.holdings[slot].node != holding.node
    }
    for slot, (old, new) in moved.items():
        asked = moves.workload_of(made.deployments, slot)
        heard = state.heard.get(state.ledger.names.get(old, ""))
        if asked is None or heard is None:
            continue
        node = NodeView(name=old, site=SiteName(""), volumes=heard.report.volumes)
        if data := volumes.data_on(node, slot, asked[1]):
            yield News(
                kind="data-left-behind",
                subject=slot,
                text=f"moved to {new}; its data in {few(data)} stays on {old}",
                parts=Parts(node=new, peer=old),
            )


def _placed(ledger: Ledger, change: Change) -> News:
    place = change.place
    parts = Parts(
        node=change.node,
        site=ledger.site_of(ledger.names.get(change.node, "")),
        peer=change.before,
        version=place.version,
        term=place.term,
        cause=f"deployment/{place.deployment} {place.version}",
    )
    text = f"goes to {change.node}: {change.rule}"
    return News(kind="placed", subject=place.slot, text=text, parts=parts)


def _rollouts(state: State, made: Decision) -> Iterator[News]:
    steps = events.of(state.rollouts, made.courses)
    lacking = events.stranded(state.evidence, made.evidence, made.courses)
    for name, text in (*steps, *lacking):
        version = made.courses[name].fleet.version
        parts = Parts(deployment=name, version=version)
        yield News(kind="rollout", subject=name, text=text, parts=parts)


def ways(ledger: Ledger, plans: Iterable[Plan]) -> Iterator[News]:
    """Yield how sites reach each other from now on; each two of them once."""
    for plan in plans:
        last = ledger.plans.get(plan.site)
        before = _ends(ledger, last.doors if last else ())
        now = _ends(ledger, plan.doors)
        for site in sorted(before.keys() | now.keys()):
            if plan.site > site or before.get(site) == now.get(site):
                continue
            own, far = now.get(site, ("", ""))
            text = f"reaches site {site} from {own}, which meets {far} at the relay"
            if not own:
                text = f"reaches site {site} no more"
            parts = Parts(site=plan.site, node=own, peer=far)
            yield News(kind="path", subject=plan.site, text=text, parts=parts)


def _ends(ledger: Ledger, doors: Iterable[Door]) -> dict[str, tuple[str, str]]:
    """Return site → names of the devices of both ends."""
    members = ledger.members
    return {
        each.site: (members[each.by].member.name, members[each.device].member.name)
        for each in doors
        if each.by in members and each.device in members
    }


def _site_news(made: Decision) -> Iterator[News]:
    for site, problem in made.succession.problems:
        text = f"site {site} is too large: {problem}"
        yield News(kind="unplanned", subject=site, text=text, parts=Parts(site=site))
