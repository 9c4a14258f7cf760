"""Builds the events for accepted documents and scheduling decisions."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import islice

from msgspec import Struct, field

from edge import documents
from edge.documents import Assignment, Deployment, Document, Plan, Tombstone
from edge.documents.voices import Door
from edge.events.details import EventFields
from edge.names import SiteName
from edge.placement import NodeView, explain, replicated, volumes
from edge.trust import Ledger
from edge.util.text_utils import join_truncated
from hub.autoscaling import autoscaler
from hub.intake.decision import SchedulingDecision
from hub.keys.links import ShareLink
from hub.placement import changes, moves
from hub.placement.changes import PlacementChange
from hub.rollouts import events
from hub.store.state import HubState

MAX_LISTED_NAMES = 10
"""The maximum number of devices or replicas named in one event."""
MAX_PLACEMENT_EVENTS = 100
"""The limit on placement events per scheduler run, so that they cannot flood the event log."""
KIND_LABELS = {
    "deployment": "deployment revision",
    "tombstone": "deletion as revision",
    "voucher": "join token version",
}


class PendingEvent(Struct, frozen=True, kw_only=True):
    """An event to emit once the scheduling decision that caused it is committed."""

    kind: str
    subject: str
    text: str
    parts: EventFields = field(default_factory=EventFields)


def scheduling_events(state: HubState, decision: SchedulingDecision) -> list[PendingEvent]:
    """Return the events for a scheduling decision; ``state`` is the state before it."""
    return [
        *_placement_events(state, decision),
        *islice(_data_left_behind(state, decision), MAX_PLACEMENT_EVENTS),
        *_rollout_events(state, decision),
        *_site_plan_problems(decision),
        *gateway_change_events(state.ledger, decision.site_plans.plans),
    ]


def autoscaling_events(
    state: HubState, decision: SchedulingDecision, now: float
) -> Iterator[PendingEvent]:
    """Yield an event for each workload that the autoscaler resizes."""
    for name, text in autoscaler.scaling_events(state.scales, decision.scales, now):
        parts = EventFields(deployment=name.partition("/")[0])
        yield PendingEvent(kind="scaled", subject=name, text=text, parts=parts)


def accepted_document_events(
    ledger: Ledger, accepted: Iterable[Document]
) -> Iterator[PendingEvent]:
    """Yield an event for each accepted document, naming the operators who signed it."""
    for document in accepted:
        kind = documents.kind_of(type(document))
        version = ".".join(str(number) for number in document.counter)
        parts = EventFields()
        if isinstance(document, Deployment | Tombstone):
            parts["version"] = document.version
        keys = ledger.signed.get(document.stream, frozenset())
        names = sorted(ledger.operators[key].name for key in keys & ledger.operators.keys())
        if isinstance(document, Deployment) and (key := ledger.releasing_key(document)):
            names = [key.title]
        if names:
            parts["operator"] = join_truncated(names)
        text = f"accepted {KIND_LABELS.get(kind, f'{kind} version')} {version}"
        yield PendingEvent(kind="accepted", subject=document.stream, text=text, parts=parts)


def ended_link_events(
    links: Iterable[ShareLink], former_operators: Mapping[str, str], now: float
) -> Iterator[PendingEvent]:
    """Yield a "revoked" event for each unexpired dashboard link created by a former operator."""
    for link in sorted(links, key=lambda each: each.name):
        if link.key in former_operators and link.ends_at > now:
            shown = f"site {link.site}" if link.site else link.shows
            cause = f"its creator {former_operators[link.key]} no longer has fleet-wide permissions"
            text = f"the dashboard link that shows {shown} was revoked, because {cause}"
            yield PendingEvent(kind="link", subject=link.name, text=text)


def signed_document_events(signed: Sequence[Document]) -> Iterator[PendingEvent]:
    """Yield events for the replica assignments and failover plans that the hub signed."""
    nodes = [each.node for each in signed if isinstance(each, Assignment)]
    sites = [each.site for each in signed if isinstance(each, Plan)]
    if nodes:
        parts = EventFields(node=nodes[0]) if len(nodes) == 1 else EventFields()
        subject = join_truncated(nodes, MAX_LISTED_NAMES)
        text = "signed a new assignment"
        yield PendingEvent(kind="assigned", subject=subject, text=text, parts=parts)
    if sites:
        parts = EventFields(site=sites[0]) if len(sites) == 1 else EventFields()
        subject = join_truncated(sites, MAX_LISTED_NAMES)
        text = "signed the site's failover plan"
        yield PendingEvent(kind="planned", subject=subject, text=text, parts=parts)


def _placement_events(state: HubState, decision: SchedulingDecision) -> Iterator[PendingEvent]:
    before = {unplaced.slot for unplaced in state.placement.unplaced}
    new = (unplaced for unplaced in decision.placement.unplaced if unplaced.slot not in before)
    for unplaced in islice(new, MAX_LISTED_NAMES):
        yield PendingEvent(kind="unplaced", subject=unplaced.slot, text=explain(unplaced))
    moved = changes.find_placement_changes(
        state.ledger, state.assignments, decision.deployments, decision.plan
    )
    for change in islice(moved, MAX_PLACEMENT_EVENTS):
        yield _placed_event(state.ledger, change)
    for slot, owner in decision.plan.taken_over.items():
        text = f"taken over by {owner.node} in term {owner.term}"
        parts = EventFields(node=owner.node, term=owner.term)
        yield PendingEvent(kind="takeover", subject=slot, text=text, parts=parts)


def _data_left_behind(state: HubState, decision: SchedulingDecision) -> Iterator[PendingEvent]:
    """Yield an event for each replica that moves away from its data."""
    moved = {
        slot: (state.slot_owners[slot].node, owner.node)
        for slot, owner in decision.plan.slot_owners.items()
        if slot in state.slot_owners and state.slot_owners[slot].node != owner.node
    }
    duplicates = {
        (each.slot, each.node): each for each in decision.left_behind if each.is_duplicate
    }
    for slot, (old, new) in moved.items():
        spec = moves.find_replica_spec(decision.deployments, slot)
        latest = state.reports.get(state.ledger.names.get(old, ""))
        if spec is None or latest is None:
            continue
        names = replicated.replicated_volumes(spec[0], slot)
        if any(replicated.describes(each, slot, names) for each in latest.report.data):
            continue  # the devices move or replicate this data
        node = NodeView(name=old, site=SiteName(""), volumes=latest.report.volumes)
        if data := volumes.data_on_node(node, slot, spec[1]):
            text = f"replica moved to {new}; its data in {join_truncated(data)} stays on {old}"
            if duplicate := duplicates.get((slot, old)):
                text = duplicate.summary
            parts = EventFields(node=new, peer=old)
            yield PendingEvent(kind="data-left-behind", subject=slot, text=text, parts=parts)


def _placed_event(ledger: Ledger, change: PlacementChange) -> PendingEvent:
    place = change.place
    parts = EventFields(
        node=change.node,
        site=ledger.site_of(ledger.names.get(change.node, "")),
        peer=change.previous_node,
        version=place.version,
        term=place.term,
        cause=f"deployment/{place.deployment} {place.version}",
    )
    text = f"scheduled on {change.node}: {change.rule}"
    return PendingEvent(kind="placed", subject=place.slot, text=text, parts=parts)


def _rollout_events(state: HubState, decision: SchedulingDecision) -> Iterator[PendingEvent]:
    rollouts = decision.rollout_states
    steps = events.progress_events(state.rollout_records, rollouts)
    blocked = events.blocked_rollout_events(state.evidence, decision.evidence, rollouts)
    for name, text in (*steps, *blocked):
        parts = EventFields(deployment=name, version=rollouts[name].scope.version)
        yield PendingEvent(kind="rollout", subject=name, text=text, parts=parts)


def gateway_change_events(ledger: Ledger, plans: Iterable[Plan]) -> Iterator[PendingEvent]:
    """Yield an event for each pair of sites whose gateways change."""
    for plan in plans:
        last = ledger.plans.get(plan.site)
        before = _gateway_names(ledger, last.doors if last else ())
        now = _gateway_names(ledger, plan.doors)
        for site in sorted(before.keys() | now.keys()):
            if plan.site > site or before.get(site) == now.get(site):
                continue
            local, remote = now.get(site, ("", ""))
            text = f"linked to site {site} via the hub's relay (gateway devices {local}, {remote})"
            if not local:
                text = f"no longer linked to site {site}"
            parts = EventFields(site=plan.site, node=local, peer=remote)
            yield PendingEvent(kind="path", subject=plan.site, text=text, parts=parts)


def _gateway_names(ledger: Ledger, gateways: Iterable[Door]) -> dict[str, tuple[str, str]]:
    """Return remote site → the names of the local and the remote gateway."""
    members = ledger.members
    return {
        each.site: (members[each.by].member.name, members[each.device].member.name)
        for each in gateways
        if each.by in members and each.device in members
    }


def _site_plan_problems(decision: SchedulingDecision) -> Iterator[PendingEvent]:
    for site, problem in decision.site_plans.problems:
        text = f"site {site} is too large: {problem}"
        yield PendingEvent(kind="unplanned", subject=site, text=text, parts=EventFields(site=site))
