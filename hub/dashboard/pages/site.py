"""The site page: health, settings, mesh, last failover, failover readiness and devices."""

from collections.abc import Iterator, Mapping, Sequence

from msgspec import Struct

from edge.api.nodes import DOWN_STATES
from edge.health.addresses import SiteAddress
from edge.health.site_summaries import SiteSummary, summarise_sites
from edge.names import NodeName, Slot
from edge.placement.quorum import quorum_size
from edge.util.text_utils import join_truncated, pluralise
from edge.util.units import DAY
from hub.api.takeover_reasons import FailoverCandidates, FailoverCheckInput
from hub.dashboard.model.badges import Badge, count_badges
from hub.dashboard.model.devices import DeviceSummary, as_sentence, is_or_are
from hub.dashboard.model.failures import DeviceFailure
from hub.dashboard.model.replicas import ReplicaSummary
from hub.dashboard.model.snapshot import DashboardSnapshot
from hub.dashboard.pages.filters import PageFilters
from hub.dashboard.parts import attention, mesh, revisions, services, timeline, values, verdict
from hub.dashboard.parts.attention import AttentionItem
from hub.dashboard.parts.mesh import MeshDiagram
from hub.dashboard.parts.revisions import SiteRevision
from hub.dashboard.parts.services import SiteService, SiteTunnel
from hub.dashboard.parts.timeline import FailoverTimeline
from hub.dashboard.parts.values import SiteValue
from hub.fleet.devices import DeviceStatus
from hub.placement import moves

FAILOVER_CHECK_DEVICES_MAX = 24
"""The failover readiness check, which simulates each device's failure, skips larger sites."""


class FailoverReadiness(Struct, frozen=True, kw_only=True):
    """Whether the site's replicas could fail over if one more device went down."""

    badge: Badge
    text: str
    voters: str = ""


class SitePage(Struct, frozen=True, kw_only=True):
    """The data of the site page."""

    name: str
    summary: SiteSummary
    shows_record: bool
    title: str
    text: str
    address: SiteAddress | None
    tab: str
    attention: Sequence[AttentionItem]
    """Alerts and maintenance notices for the site."""
    revisions: Sequence[SiteRevision]
    mesh: MeshDiagram | None
    timeline: FailoverTimeline | None
    """The timeline of the newest device failure; shown for a day."""
    outlook: FailoverReadiness | None
    services: Sequence[SiteService]
    tunnels: Sequence[SiteTunnel]
    values: Sequence[SiteValue]
    online_text: str
    rows: Sequence[DeviceSummary]
    size: int


def build_page(snapshot: DashboardSnapshot, name: str, filters: PageFilters) -> SitePage | None:
    """Build a site's page, or return None if there is no such site."""
    devices = snapshot.site_devices(name)
    if not devices and name not in snapshot.sites:
        return None
    rows = snapshot.rows
    (summary,) = summarise_sites(rows.ledger, [name], rows.nodes, rows.replicas)
    badges = count_badges(each.badge for each in devices)
    worst, count = next(iter(badges.items()), ("inactive", 0))
    online = sum(each.state not in {*DOWN_STATES, "pending"} for each in devices)
    statuses = snapshot.rollouts.fleet.statuses
    is_well = not verdict.needs_attention(snapshot, site=name)
    state = "healthy" if is_well else verdict.ATTENTION_TAB
    unplaced = [e for e in snapshot.replicas.values() if not e.row.node]
    replicas = [replica for each in devices for replica in each.replicas]
    replicas += (each for each in unplaced if snapshot.site_of(each.row) == name)
    names = {each.name for each in devices}
    notices = attention.site_notices(snapshot, name, names, is_site_page=True)
    return SitePage(
        name=name,
        summary=summary,
        shows_record=snapshot.shows_values,
        title=_title(name, devices, replicas, is_well=is_well),
        text=_text(devices, replicas),
        address=snapshot.addresses.get(name),
        tab=state if worst == "ok" or (worst == "closed" and not is_well) else f"{count} {worst}",
        attention=notices,
        revisions=revisions.list_site_revisions(snapshot, name),
        mesh=mesh.build_mesh_diagram(devices, statuses, _current_failure(snapshot, name)),
        timeline=_timeline(snapshot, name),
        outlook=_outlook(snapshot, name, devices),
        services=services.site_services(snapshot, devices),
        tunnels=services.list_site_tunnels(snapshot, name),
        values=values.list_site_values(snapshot, devices) if snapshot.shows_values else (),
        online_text=f"{online} of {pluralise(len(devices), 'device')} online",
        rows=filters.page_slice(devices),
        size=len(devices),
    )


def _current_failure(snapshot: DashboardSnapshot, site: str) -> DeviceFailure | None:
    """Return a site's newest device failure, if that device is still dead."""
    failure = next((each for each in snapshot.failures if each.site == site), None)
    device = snapshot.devices.get(failure.peer) if failure else None
    return failure if device and device.state == "dead" else None


def _timeline(snapshot: DashboardSnapshot, site: str) -> FailoverTimeline | None:
    """Return the timeline of a site's newest device failure."""
    for failure in snapshot.failures:
        if failure.site == site and snapshot.taken_at - failure.at < DAY:
            device = snapshot.devices.get(failure.peer)
            bound = [e.workload for e in device.replicas if e.is_bound] if device else []
            if drawn := timeline.build_timeline(failure, bound):
                return drawn
    return None


def _title(
    name: str,
    devices: Sequence[DeviceSummary],
    replicas: Sequence[ReplicaSummary],
    *,
    is_well: bool,
) -> str:
    if not devices:
        return f"{name} has no devices."
    if all(each.state == "offline" for each in devices):
        return f"{name} is offline."
    if all(each.state == "pending" for each in devices):
        return f"{name} is awaiting approval."
    dead = [each.short_name for each in devices if each.state == "dead"]
    if dead:
        badges = {each.badge for each in replicas if each.row.state != "done"}  # jobs serve nobody
        is_down = "down" in badges and "ok" not in badges
        state = "is down after losing" if is_down else "is running without"
        return f"{name} {state} {join_truncated(dead)}."
    if down := sum(each.badge == "down" for each in replicas):
        return f"{name}: {pluralise(down, 'replica')} down."
    title = f"{name} is {'closed' if all(e.state == 'closed' for e in devices) else 'up'}."
    return title if is_well else verdict.qualify_headline(title)


def _text(devices: Sequence[DeviceSummary], replicas: Sequence[ReplicaSummary]) -> str:
    """Summarise how many replicas are healthy, down and moved."""
    if {each.state for each in devices} == {"closed"}:
        return as_sentence(devices[0].reason)
    badges = count_badges(each.badge for each in replicas)
    unverified = sum(each.is_unverified for each in replicas)
    healthy = badges.get("ok", 0) - unverified
    down = badges.get("down", 0)
    moved = sum(len(each.moved) for each in devices)
    parts = [f"{healthy} of {pluralise(len(replicas), 'replica')} healthy"]
    parts += [f"{unverified} not verified"] if unverified else []
    parts += [f"{badges['offline']} unknown"] if "offline" in badges else []
    parts += [f"{badges['closed']} switched off"] if "closed" in badges else []
    parts += [f"{down} down"] if down else []
    parts += [f"{moved} failed over to neighbours"] if moved else []
    return f"{', '.join(parts)}." if replicas else "Nothing runs here."


def _outlook(
    snapshot: DashboardSnapshot, site: str, devices: Sequence[DeviceSummary]
) -> FailoverReadiness | None:
    view = snapshot.rollouts.fleet
    online = [
        device
        for each in devices
        if (device := view.statuses[NodeName(each.name)]).is_reporting
        and each.state not in {"closed", "dead", "pending", "revoked", "leaving"}
    ]
    if not online or len(online) > FAILOVER_CHECK_DEVICES_MAX:
        return None
    inputs = FailoverCheckInput(
        deployments=view.ledger.deployments,
        assignments=view.assignments,
        sealed=view.sealed,
        lapsed=view.lapsed,
    )
    moving = {each.name: _movable_slots(each, inputs) for each in online}
    if not any(moving.values()):
        text = "No replica at this site is set to fail over."
        return FailoverReadiness(badge="inactive", text=text)
    problem = next(_failover_problems(online, moving, inputs), "")
    voters = _voters(snapshot, site, {each.device: each.name for each in online})
    if problem:
        return FailoverReadiness(badge="warning", text=problem, voters=voters)
    text = "Every movable replica can fail over."
    return FailoverReadiness(badge="ok", text=text, voters=voters)


def _movable_slots(device: DeviceStatus, inputs: FailoverCheckInput) -> list[Slot]:
    """Return the IDs of the replicas that would fail over if this device went down."""
    slots = [Slot(each.slot) for each in device.assigned_replicas(inputs.assignments)]
    specs = ((slot, moves.find_replica_spec(inputs.deployments, slot)) for slot in slots)
    return [slot for slot, owner in specs if owner and moves.can_fail_over(owner[1], slot)]


def _failover_problems(
    online: Sequence[DeviceStatus],
    moving: Mapping[NodeName, list[Slot]],
    inputs: FailoverCheckInput,
) -> Iterator[str]:
    """Yield a message for each replica that could not fail over if its device went down."""
    for lost in online:
        others = [each for each in online if each is not lost]
        candidates = FailoverCandidates(others, inputs)
        for slot in moving[lost.name]:
            reasons = candidates.reasons(slot)
            if reasons or not others:
                why = join_truncated((f"{n}: {why}" for n, why in reasons.items()), separator="; ")
                because = why or "it has no neighbour"
                yield f"If {lost.name} goes down, no device could run {slot}: {because}."


def _voters(snapshot: DashboardSnapshot, site: str, online: Mapping[str, str]) -> str:
    """Describe whether the site has the quorum that at-most-once (`strict`) failover needs."""
    document = snapshot.rollouts.fleet.ledger.voters.get(site)
    if document is None or not document.voters:
        return ""
    needed = quorum_size(len(document.voters))
    total = len(document.voters)
    present = [online[each] for each in document.voters if each in online]
    names = f": {join_truncated(present)}" if present else ""
    quorum = (
        f"At-most-once (strict) failover needs {needed} of {pluralise(total, 'quorum member')}."
    )
    return f"{quorum} {len(present)} {is_or_are(len(present))} online{names}."
