"""The site page: health, mesh, last failover, failover readiness and devices."""

from collections.abc import Iterator, Mapping, Sequence

from msgspec import Struct

from edge.legible import counted, few
from edge.names import NodeName, Slot
from hub.api.not_taken_over import Left, TakeoverInput
from hub.dashboard.pages.filters import Asked
from hub.dashboard.parts import callers, mesh, needs, timeline
from hub.dashboard.parts.callers import Called, Way
from hub.dashboard.parts.mesh import Mesh
from hub.dashboard.parts.needs import Need
from hub.dashboard.parts.timeline import Score
from hub.dashboard.parts.times import DAY
from hub.dashboard.seen.badges import Sign, tally
from hub.dashboard.seen.devices import DeviceLine
from hub.dashboard.seen.losses import Loss
from hub.dashboard.seen.picture import Picture
from hub.fleet.devices import Standing
from hub.placement import moves

FORESEEN_MAX = 24
"""The largest site for which the failure of each device is simulated."""


class Outlook(Struct, frozen=True, kw_only=True):
    """Whether the site's replicas could fail over if one more device went down."""

    badge: Sign
    text: str
    voters: str = ""


class SitePage(Struct, frozen=True, kw_only=True):
    """The data of the site page."""

    name: str
    title: str
    text: str
    tab: str
    attention: Sequence[Need]
    """Alerts and maintenance notices for the site."""
    mesh: Mesh | None
    timeline: Score | None
    """The timeline of the newest device failure; shown for a day."""
    outlook: Outlook | None
    services: Sequence[Called]
    tunnels: Sequence[Way]
    online_text: str
    rows: Sequence[DeviceLine]
    size: int


def page(snapshot: Picture, name: str, filters: Asked) -> SitePage | None:
    """Build a site's page, or return None if the site has no devices."""
    here = (each for each in snapshot.devices.values() if each.site == name)
    devices = [each for each in here if each.state != "revoked"]
    if not devices:
        return None
    badges = tally(each.badge for each in devices)
    worst, count = next(iter(badges.items()))
    online = sum(each.state not in {"dead", "offline", "pending"} for each in devices)
    return SitePage(
        name=name,
        title=_title(name, devices),
        text=_text(devices),
        tab="healthy" if worst == "ok" else f"{count} {worst}",
        attention=needs.at(snapshot, name, {each.name for each in devices}),
        mesh=mesh.of(
            devices, snapshot.rollouts.fleet.standings, _current_failure(snapshot, name)
        ),
        timeline=_timeline(snapshot, name),
        outlook=_outlook(snapshot, name, devices),
        services=callers.at(snapshot, devices),
        tunnels=callers.tunnels(snapshot, name),
        online_text=f"{online} of {counted(len(devices), 'device')} online",
        rows=filters.cut(devices),
        size=len(devices),
    )


def _current_failure(snapshot: Picture, site: str) -> Loss | None:
    """Return a site's newest device failure, if that device is still dead."""
    loss = next((each for each in snapshot.losses if each.site == site), None)
    line = snapshot.devices.get(loss.peer) if loss else None
    return loss if line and line.state == "dead" else None


def _timeline(snapshot: Picture, site: str) -> Score | None:
    """Return the timeline of a site's newest device failure."""
    for loss in snapshot.losses:
        if loss.site == site and snapshot.folded_at - loss.at < DAY:
            line = snapshot.devices.get(loss.peer)
            bound = (
                [e.row.workload for e in line.replicas if e.is_bound] if line else []
            )
            if drawn := timeline.of(loss, bound):
                return drawn
    return None


def _title(name: str, devices: Sequence[DeviceLine]) -> str:
    if all(each.state == "offline" for each in devices):
        return f"{name} is offline."
    if all(each.state == "pending" for each in devices):
        return f"{name} is awaiting approval."
    dead = [each.short_name for each in devices if each.state == "dead"]
    if dead:
        return f"{name} is running without {few(dead)}."
    down = sum(len(each.down) for each in devices)
    return f"{name}: {counted(down, 'replica')} down." if down else f"{name} is up."


def _text(devices: Sequence[DeviceLine]) -> str:
    """Summarise how many replicas are healthy, down and moved."""
    replicas = [replica for each in devices for replica in each.replicas]
    badges = tally(each.badge for each in replicas)
    healthy, down = badges.get("ok", 0), badges.get("down", 0)
    moved = sum(len(each.moved) for each in devices)
    parts = [f"{healthy} of {counted(len(replicas), 'replica')} healthy"]
    parts += [f"{down} down"] if down else []
    parts += [f"{moved} failed over to neighbours"] if moved else []
    return f"{', '.join(parts)}." if replicas else "Nothing runs here."


def _outlook(
    snapshot: Picture, site: str, devices: Sequence[DeviceLine]
) -> Outlook | None:
    view = snapshot.rollouts.fleet
    online = [
        device
        for each in devices
        if (device := view.standings[NodeName(each.name)]).is_reporting
        and each.state not in {"dead", "pending", "revoked", "leaving"}
    ]
    if not online or len(online) > FORESEEN_MAX:
        return None
    inputs = TakeoverInput(
        deployments=view.ledger.deployments,
        assignments=view.assignments,
        sealed=view.sealed,
    )
    moving = {each.name: _movable_slots(each, inputs) for each in online}
    if not any(moving.values()):
        text = "No replica at this site is set to fail over."
        return Outlook(badge="inactive", text=text)
    problem = next(_failover_problems(online, moving, inputs), "")
    voters = _voters(snapshot, site, {each.device: each.name for each in online})
    if problem:
        return Outlook(badge="warning", text=problem, voters=voters)
    text = "Every movable replica can fail over."
    return Outlook(badge="ok", text=text, voters=voters)


def _movable_slots(device: Standing, inputs: TakeoverInput) -> list[Slot]:
    """Return the slots that neighbours would take over from a device."""
    assignment = inputs.assignments.get(device.device)
    slots = [Slot(each.slot) for each in assignment.replicas] if assignment else []
    workloads = ((slot, moves.workload_of(inputs.deployments, slot)) for slot in slots)
    return [
        slot for slot, owner in workloads if owner and moves.can_move(owner[1], slot)
    ]


def _failover_problems(
    online: Sequence[Standing],
    moving: Mapping[NodeName, list[Slot]],
    inputs: TakeoverInput,
) -> Iterator[str]:
    """Yield each slot that could not fail over if its device went down."""
    for lost in online:
        others = [each for each in online if each is not lost]
        candidates = Left(others, inputs)
        for slot in moving[lost.name]:
            reasons = candidates.reasons(slot)
            if reasons or not others:
                why = few((f"{n}: {why}" for n, why in reasons.items()), joint="; ")
                because = why or "it has no neighbour"
                yield f"Without {lost.name} no device could run {slot}: {because}."


def _voters(snapshot: Picture, site: str, online: Mapping[str, str]) -> str:
    """Describe whether enough voters are online for strict failover."""
    document = snapshot.rollouts.fleet.ledger.voters.get(site)
    if document is None or not document.voters:
        return ""
    needed, total = len(document.voters) // 2 + 1, len(document.voters)
    present = [online[each] for each in document.voters if each in online]
    verb = "is" if len(present) == 1 else "are"
    return (
        f"Strict failover needs {needed} of {counted(total, 'voter')}. "
        f"{len(present)} {verb} online{f': {few(present)}' if present else ''}."
    )
