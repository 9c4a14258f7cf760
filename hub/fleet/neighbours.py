"""What devices say of their neighbours, and what that makes of each.

- Words count of devices of the same site that the hub hears itself. They decide
  nothing: they are for people, and for knowing why a device is silent.
- *relayed*: not heard here, but a signed sign of life rose within the last moments.
  *Cut from hub*: neighbours say it is alive, and nothing proves it.
- *dead*: neighbours say so, none says otherwise, and the hub hears nothing.
- *partitioned*: the hub hears it, and neighbours that the hub hears as well do not.
  Of a site in parts the largest is taken for the site; of equal parts none is.
- The broker takes a device for connected until it missed a sign of life, which takes
  longer than its neighbours need. One that most of them call dead, and of which nothing
  came since, is not heard: its connection alone says nothing.

A sign of life is signed by its device and numbered, and has no time in it. That its
number rose, in a report the hub hears live, proves that the device was well since the
number before; the first one that is ever seen proves nothing yet.
"""

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from typing import Literal

from msgspec import Struct, field

from edge import sealing
from edge.documents import Report
from edge.model import Neighbour
from edge.names import NodeName
from edge.trust import Ledger
from hub.fleet.devices import Standing
from netmesh import gossip

FRESH_FOR = 45.0
"""Seconds: neighbours pass one on every 15 s."""


class Beat(Struct, frozen=True, kw_only=True):
    """The newest sign of life of a device; ``text`` is how it was spelled."""

    sequence: int
    text: str
    at: float = 0.0
    """When its number rose, by the hub's clock; 0.0 for never."""


def hear(
    beats: Mapping[str, Beat], ledger: Ledger, report: Report, at: float
) -> dict[str, Beat]:
    """Return what a report adds; ``at`` is 0.0 for one that may be old."""
    found: dict[str, Beat] = {}
    for each in report.neighbours:
        before = beats.get(each.device)
        if not each.beat or (before is not None and each.beat == before.text):
            continue
        sequence = _verified(ledger, each.device, each.beat)
        if sequence is None or (before is not None and sequence <= before.sequence):
            continue
        rose_at = at if before is not None else 0.0
        found[each.device] = Beat(sequence=sequence, text=each.beat, at=rose_at)
    return found


def is_fresh(beat: Beat | None, now: float) -> bool:
    """Return whether a device was well within the last moments."""
    return beat is not None and beat.at > 0.0 and now - beat.at <= FRESH_FOR


def _verified(ledger: Ledger, device: str, text: str) -> int | None:
    enrolled = ledger.members.get(device)
    if enrolled is None or ledger.is_revoked(device):
        return None
    try:
        beat = sealing.from_text(text)
    except ValueError:
        return None
    return gossip.verify_beat(beat, device, enrolled.member.keys.sign)


Word = Literal[
    "heard", "leaving", "partitioned", "relayed", "dead", "cut from hub", "offline"
]
LOST = frozenset({"dead", "suspect"})
NAMED_MAX = 3


class Contact(Struct, frozen=True, kw_only=True, gc=False):
    """How a device is connected, and who says so."""

    word: Word
    reason: str = ""


HEARD = Contact(word="heard")


class Said(Struct, frozen=True, kw_only=True):
    """What one device says of another."""

    by: NodeName
    of: Neighbour
    device: str
    """The id of who says it."""
    at: float
    """When the hub took it in."""


class _Site(Struct, kw_only=True):
    """The devices of a site by id, and what is worth a look."""

    devices: dict[str, Standing] = field(default_factory=dict)
    said: dict[str, list[Said]] = field(default_factory=dict)
    heard: dict[str, Standing] = field(default_factory=dict)
    """Those of the devices that the hub hears."""


def links(
    standings: Mapping[NodeName, Standing], beats: Mapping[str, Beat], now: float
) -> dict[NodeName, Contact]:
    """Return how every device is connected, by name."""
    sites: dict[str, _Site] = defaultdict(_Site)
    for standing in standings.values():
        if not standing.is_revoked:
            sites[standing.site].devices[standing.device] = standing
    found: dict[NodeName, Contact] = {}
    for site in sites.values():
        _listen(site)
        _leave_out_lost(site)
        apart = _apart(site)
        for device, standing in site.devices.items():
            said = site.said.get(device, [])
            if device in site.heard:
                found[standing.name] = _heard(said, apart.get(device, ()))
            elif standing.is_reporting:
                dead = [each for each in said if each.of.state == "dead"]
                found[standing.name] = _silent(dead, is_proven=False)
            else:
                fresh = is_fresh(beats.get(device), now)
                found[standing.name] = _silent(said, is_proven=fresh)
    return found


def _listen(site: _Site) -> None:
    """Collect what is said; that one who is heard is alive is no news."""
    is_whole = all(each.is_reporting for each in site.devices.values())
    for standing in site.devices.values():
        if not standing.is_reporting or standing.heard is None:
            continue
        heard = standing.heard
        for each in heard.doubts if is_whole else heard.report.neighbours:
            about = site.devices.get(each.device)
            if about is None or (each.state == "alive" and about.is_reporting):
                continue
            said = Said(by=standing.name, of=each, device=standing.device, at=heard.at)
            site.said.setdefault(each.device, []).append(said)


def _leave_out_lost(site: _Site) -> None:
    """Hear who is connected, but for those that were lost after their last word.

    Whoever is cut off and lives says at once that it lost the others.
    """
    connected = {d: each for d, each in site.devices.items() if each.is_reporting}
    if not site.said:
        site.heard = connected
        return
    site.heard = {
        device: standing
        for device, standing in connected.items()
        if not _is_lost(standing, site.said.get(device, ()), len(connected) - 1)
    }
    for device, said in site.said.items():
        site.said[device] = [each for each in said if each.device in site.heard]


def _is_lost(standing: Standing, said: Iterable[Said], others: int) -> bool:
    """Return whether most of the ``others`` lost a device, and nothing came of it."""
    dead = [each for each in said if each.of.state == "dead"]
    doubts = standing.heard.doubts if standing.heard else ()
    lost = {each.device for each in doubts if each.state != "suspect"}
    return 2 * len(dead) > others and all(
        each.at > standing.last_seen and each.device not in lost for each in dead
    )


def _silent(said: list[Said], *, is_proven: bool) -> Contact:
    """Return what a device is that the hub does not hear."""
    alive = _by(said, {"alive", "suspect"})
    if is_proven:
        who = f"{_named(alive)} passed on" if alive else "neighbours passed on"
        return Contact(word="relayed", reason=f"{who} its sign of life")
    if alive:
        text = f"alive, {_says(alive)}; nothing of it arrives here"
        return Contact(word="cut from hub", reason=text)
    leaving = _by(said, {"leaving"})
    if leaving:
        return Contact(word="leaving", reason=f"it said goodbye, {_says(leaving)}")
    dead = _by(said, {"dead"})
    if dead:
        return Contact(word="dead", reason=f"dead, {_says(dead)}{_why(said)}")
    return Contact(word="offline")


def _heard(said: list[Said], others: Sequence[str]) -> Contact:
    """Return what a device is that the hub hears; ``others`` it does not reach."""
    if not (said or others):
        return HEARD  # most of ten thousand
    leaving = _by(said, {"leaving"})
    if leaving:
        return Contact(word="leaving", reason=f"it hands over, {_says(leaving)}")
    if not others:
        return HEARD
    lost = _by(said, LOST)
    if lost:
        text = f"{_named(lost)} cannot reach it, the hub can{_why(said)}"
    else:
        text = f"it cannot reach {_named(others)}, the hub can"
    return Contact(word="partitioned", reason=text)


def _apart(site: _Site) -> dict[str, list[str]]:
    """Return the devices that are heard and not in the largest part of the site.

    With each the names of those it does not reach.
    """
    heard = site.heard
    parts = _parts(site, heard)
    most = max((len(part) for part in parts), default=0)
    largest = [part for part in parts if len(part) == most]
    found: dict[str, list[str]] = {}
    for part in parts:
        if len(parts) > 1 and largest != [part]:
            others: list[str] = sorted(heard[each].name for each in heard.keys() - part)
            found |= dict.fromkeys(part, others)
    return found


def _parts(site: _Site, heard: Mapping[str, Standing]) -> list[set[str]]:
    """Return the devices that are heard, in parts that do not reach each other."""
    apart = {
        frozenset({each.device, device})
        for device, said in site.said.items()
        if device in heard
        for each in said
        if each.of.state in LOST
    }
    if not apart:
        return [set(heard)]
    parts: list[set[str]] = []
    left = set(heard)
    while left:
        part = _reached(min(left), left, apart)
        left -= part
        parts.append(part)
    return parts


def _reached(first: str, among: set[str], apart: set[frozenset[str]]) -> set[str]:
    part, edge = {first}, [first]
    while edge:
        here = edge.pop()
        near = {e for e in among - part if frozenset({here, e}) not in apart}
        part |= near
        edge += sorted(near)
    return part


def _by(said: Iterable[Said], states: Iterable[str]) -> list[str]:
    return [each.by for each in said if each.of.state in states]


def _says(names: list[str]) -> str:
    return f"{'says' if len(names) == 1 else 'say'} {_named(names)}"


def _why(said: Iterable[Said]) -> str:
    reasons = [each.of.reason for each in said if each.of.reason]
    return f" ({reasons[0]})" if reasons else ""


def _named(names: Sequence[str]) -> str:
    if len(names) > NAMED_MAX:
        return f"{', '.join(names[:NAMED_MAX])} and {len(names) - NAMED_MAX} more"
    return " and ".join([", ".join(names[:-1]), names[-1]] if names[1:] else names)
