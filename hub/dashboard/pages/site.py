"""A site's page: how it plays, what one more loss would mean, its devices."""

from collections.abc import Iterator, Mapping, Sequence

from msgspec import Struct

from edge.legible import counted, few
from edge.names import NodeName, Slot
from hub.api.not_taken_over import Left, TakeoverInput
from hub.dashboard.pages.asked import Asked
from hub.dashboard.parts import callers, mesh, needs, score
from hub.dashboard.parts.callers import Called, Way
from hub.dashboard.parts.mesh import Mesh
from hub.dashboard.parts.needs import Need
from hub.dashboard.parts.score import Score
from hub.dashboard.parts.times import DAY
from hub.dashboard.seen.devices import DeviceLine
from hub.dashboard.seen.losses import Loss
from hub.dashboard.seen.picture import Picture
from hub.dashboard.seen.signs import Sign, tally
from hub.fleet.devices import Standing
from hub.placement import moves

FORESEEN_MAX = 24
"""Devices of a site up to which each one's loss is thought through."""


class Outlook(Struct, frozen=True, kw_only=True):
    """What one more loss would mean."""

    sign: Sign
    text: str
    voters: str = ""


class SitePage(Struct, frozen=True, kw_only=True):
    """Everything on a site's page."""

    name: str
    title: str
    text: str
    tab: str
    needs: Sequence[Need]
    """What there is to know beside how its devices are."""
    mesh: Mesh | None
    score: Score | None
    """Of the newest loss, for a day."""
    outlook: Outlook | None
    services: Sequence[Called]
    ways: Sequence[Way]
    playing: str
    rows: Sequence[DeviceLine]
    size: int


def page(picture: Picture, name: str, asked: Asked) -> SitePage | None:
    """Return the page of a site, None if nobody is there."""
    here = (each for each in picture.devices.values() if each.site == name)
    devices = [each for each in here if each.word != "revoked"]
    if not devices:
        return None
    signs = tally(each.sign for each in devices)
    worst, count = next(iter(signs.items()))
    playing = sum(each.word not in {"dead", "offline", "pending"} for each in devices)
    return SitePage(
        name=name,
        title=_title(name, devices),
        text=_text(devices),
        tab="plays" if worst == "ok" else f"{count} {worst}",
        needs=needs.at(picture, name, {each.name for each in devices}),
        mesh=mesh.of(devices, picture.rollouts.fleet.standings, _gone(picture, name)),
        score=_score(picture, name),
        outlook=_outlook(picture, name, devices),
        services=callers.at(picture, devices),
        ways=callers.ways(picture, name),
        playing=f"{playing} of {counted(len(devices), 'device')} play",
        rows=asked.cut(devices),
        size=len(devices),
    )


def _gone(picture: Picture, site: str) -> Loss | None:
    """Return the newest loss of a site, while that device is gone."""
    loss = next((each for each in picture.losses if each.site == site), None)
    line = picture.devices.get(loss.peer) if loss else None
    return loss if line and line.word == "dead" else None


def _score(picture: Picture, site: str) -> Score | None:
    """Return how the newest loss of a site went."""
    for loss in picture.losses:
        if loss.site == site and picture.folded_at - loss.at < DAY:
            line = picture.devices.get(loss.peer)
            bound = (
                [e.row.workload for e in line.replicas if e.is_bound] if line else []
            )
            if found := score.of(loss, bound):
                return found
    return None


def _title(name: str, devices: Sequence[DeviceLine]) -> str:
    if all(each.word == "offline" for each in devices):
        return f"{name} is silent."
    if all(each.word == "pending" for each in devices):
        return f"{name} waits to be let in."
    dead = [each.short for each in devices if each.word == "dead"]
    if dead:
        return f"{name} plays on without {few(dead)}."
    down = sum(len(each.down) for each in devices)
    return f"{name} plays but {down}." if down else f"{name} plays."


def _text(devices: Sequence[DeviceLine]) -> str:
    """Return what is missing, and what moved by itself."""
    replicas = [replica for each in devices for replica in each.replicas]
    signs = tally(each.sign for each in replicas)
    healthy, down = signs.get("ok", 0), signs.get("down", 0)
    moved = sum(len(each.moved) for each in devices)
    said = [f"{healthy} of {counted(len(replicas), 'replica')} healthy"]
    said += [f"{down} down"] if down else []
    said += [f"{moved} moved to neighbours by themselves"] if moved else []
    return f"{', '.join(said)}." if replicas else "Nothing runs here."


def _outlook(
    picture: Picture, site: str, devices: Sequence[DeviceLine]
) -> Outlook | None:
    view = picture.rollouts.fleet
    here = [
        standing
        for each in devices
        if (standing := view.standings[NodeName(each.name)]).is_reporting
        and each.word not in {"dead", "pending", "revoked", "leaving"}
    ]
    if not here or len(here) > FORESEEN_MAX:
        return None
    known = TakeoverInput(
        deployments=view.ledger.deployments,
        assignments=view.assignments,
        sealed=view.sealed,
    )
    moving = {each.name: _moving(each, known) for each in here}
    if not any(moving.values()):
        text = "Nothing here moves: all of it stays on its devices."
        return Outlook(sign="rest", text=text)
    homeless = next(_homeless(here, moving, known), "")
    voters = _voters(picture, site, {each.device: each.name for each in here})
    if homeless:
        return Outlook(sign="look", text=homeless, voters=voters)
    text = "Everything that may move still has a place."
    return Outlook(sign="ok", text=text, voters=voters)


def _moving(standing: Standing, known: TakeoverInput) -> list[Slot]:
    """Return what neighbours would take over from a device."""
    assignment = known.assignments.get(standing.device)
    slots = [Slot(each.slot) for each in assignment.replicas] if assignment else []
    asked = ((slot, moves.workload_of(known.deployments, slot)) for slot in slots)
    return [slot for slot, of in asked if of and moves.can_move(of[1], slot)]


def _homeless(
    here: Sequence[Standing],
    moving: Mapping[NodeName, list[Slot]],
    known: TakeoverInput,
) -> Iterator[str]:
    """Yield what nobody could take over, with the device that would be lost."""
    for lost in here:
        others = [each for each in here if each is not lost]
        left = Left(others, known)
        for slot in moving[lost.name]:
            reasons = left.reasons(slot)
            if reasons or not others:
                why = few((f"{n}: {why}" for n, why in reasons.items()), joint="; ")
                because = why or "it has no neighbour"
                yield f"Without {lost.name} nobody could run {slot}: {because}."


def _voters(picture: Picture, site: str, here: Mapping[str, str]) -> str:
    """Return whether work that may never run twice could still move."""
    document = picture.rollouts.fleet.ledger.voters.get(site)
    if document is None or not document.voters:
        return ""
    needed, total = len(document.voters) // 2 + 1, len(document.voters)
    there = [here[each] for each in document.voters if each in here]
    verb = "is" if len(there) == 1 else "are"
    return (
        f"Work that may never run twice needs {needed} of {counted(total, 'voter')}. "
        f"{len(there)} {verb} there{f': {few(there)}' if there else ''}."
    )
