"""Builds the events for accepted documents and scheduling decisions."""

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
"""Devices or slots listed in one event."""
PLACED_MAX = 100
"""Limit per decision, so that a thousand new devices do not push out other events."""


class News(Struct, frozen=True, kw_only=True):
    """An event to emit once its decision is committed."""

    kind: str
    subject: str
    text: str
    parts: Parts = field(default_factory=Parts)


def of(state: State, decision: Decision) -> list[News]:
    """Return the events for a decision; ``state`` is the state before it."""
    routes = ways(state.ledger, decision.succession.plans)
    return [
        *_placement_events(state, decision),
        *islice(_data_left_behind(state, decision), PLACED_MAX),
        *_rollout_events(state, decision),
        *_site_plan_problems(decision),
        *routes,
    ]


def scaled(state: State, decision: Decision, now: float) -> Iterator[News]:
    """Yield an event for each workload that the autoscaler resizes."""
    for name, text in scales.news(state.scales, decision.scales, now):
        parts = Parts(deployment=name.partition("/")[0])
        yield News(kind="scaled", subject=name, text=text, parts=parts)


def accepted(ledger: Ledger, accepted: Iterable[Document]) -> Iterator[News]:
    """Yield an event for each accepted document, naming the operators who signed it."""
    for document in accepted:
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


def signed(signed: Sequence[Document]) -> Iterator[News]:
    """Yield events for the assignments and site plans that the hub signed."""
    nodes = [each.node for each in signed if isinstance(each, Assignment)]
    sites = [each.site for each in signed if isinstance(each, Plan)]
    if nodes:
        parts = Parts(node=nodes[0]) if len(nodes) == 1 else Parts()
        subject, text = few(nodes, NAMED_MAX), "signed a new assignment"
        yield News(kind="assigned", subject=subject, text=text, parts=parts)
    if sites:
        parts = Parts(site=sites[0]) if len(sites) == 1 else Parts()
        subject, text = few(sites, NAMED_MAX), "signed the site's failover plan"
        yield News(kind="planned", subject=subject, text=text, parts=parts)


def _placement_events(state: State, decision: Decision) -> Iterator[News]:
    before = {unplaced.slot for unplaced in state.placement.unplaced}
    new = (
        unplaced
        for unplaced in decision.placement.unplaced
        if unplaced.slot not in before
    )
    for unplaced in islice(new, NAMED_MAX):
        yield News(kind="unplaced", subject=unplaced.slot, text=explain(unplaced))
    moved = changes.of(
        state.ledger, state.assignments, decision.deployments, decision.plan
    )
    for change in islice(moved, PLACED_MAX):
        yield _placed_event(state.ledger, change)
    for slot, owner in decision.plan.learned.items():
        yield News(
            kind="takeover",
            subject=slot,
            text=f"taken over by {owner.node} in term {owner.term}",
            parts=Parts(node=owner.node, term=owner.term),
        )


def _data_left_behind(state: State, decision: Decision) -> Iterator[News]:
    """Yield an event for each replica that moves away from its data."""
    moved = {
        slot: (state.holdings[slot].node, holding.node)
        for slot, holding in decision.plan.holdings.items()
        if slot in state.holdings and state.holdings[slot].node != holding.node
    }
    for slot, (old, new) in moved.items():
        spec = moves.workload_of(decision.deployments, slot)
        latest = state.heard.get(state.ledger.names.get(old, ""))
        if spec is None or latest is None:
            continue
        node = NodeView(name=old, site=SiteName(""), volumes=latest.report.volumes)
        if data := volumes.data_on(node, slot, spec[1]):
            yield News(
                kind="data-left-behind",
                subject=slot,
                text=f"moved to {new}; its data in {few(data)} stays on {old}",
                parts=Parts(node=new, peer=old),
            )


def _placed_event(ledger: Ledger, change: Change) -> News:
    place = change.place
    parts = Parts(
        node=change.node,
        site=ledger.site_of(ledger.names.get(change.node, "")),
        peer=change.before,
        version=place.version,
        term=place.term,
        cause=f"deployment/{place.deployment} {place.version}",
    )
    text = f"scheduled on {change.node}: {change.rule}"
    return News(kind="placed", subject=place.slot, text=text, parts=parts)


def _rollout_events(state: State, decision: Decision) -> Iterator[News]:
    steps = events.of(state.rollouts, decision.courses)
    blocked = events.stranded(state.evidence, decision.evidence, decision.courses)
    for name, text in (*steps, *blocked):
        version = decision.courses[name].fleet.version
        parts = Parts(deployment=name, version=version)
        yield News(kind="rollout", subject=name, text=text, parts=parts)


def ways(ledger: Ledger, plans: Iterable[Plan]) -> Iterator[News]:
    """Yield an event for each pair of sites whose gateways change."""
    for plan in plans:
        last = ledger.plans.get(plan.site)
        before = _gateway_names(ledger, last.doors if last else ())
        now = _gateway_names(ledger, plan.doors)
        for site in sorted(before.keys() | now.keys()):
            if plan.site > site or before.get(site) == now.get(site):
                continue
            local, remote = now.get(site, ("", ""))
            text = (
                f"linked to site {site} via the relay (gateways {local} and {remote})"
            )
            if not local:
                text = f"no longer linked to site {site}"
            parts = Parts(site=plan.site, node=local, peer=remote)
            yield News(kind="path", subject=plan.site, text=text, parts=parts)


def _gateway_names(
    ledger: Ledger, gateways: Iterable[Door]
) -> dict[str, tuple[str, str]]:
    """Return remote site → the names of the local and the remote gateway."""
    members = ledger.members
    return {
        each.site: (members[each.by].member.name, members[each.device].member.name)
        for each in gateways
        if each.by in members and each.device in members
    }


def _site_plan_problems(decision: Decision) -> Iterator[News]:
    for site, problem in decision.succession.problems:
        text = f"site {site} is too large: {problem}"
        yield News(kind="unplanned", subject=site, text=text, parts=Parts(site=site))
