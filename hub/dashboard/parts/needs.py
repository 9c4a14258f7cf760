"""What needs a person, the worst first: causes, not symptoms.

Who is without service comes first, then what is covered and should be looked at, then
what is silent or waits. A silent site is one line, not one for each of its devices.
"""

from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Sequence
from itertools import groupby

from msgspec import Struct
from msgspec.structs import replace

from edge.api.alerts import AlertRow
from edge.legible import counted, few
from hub.dashboard.parts.times import HubClock
from hub.dashboard.seen.devices import DeviceLine, natural, sentence, times
from hub.dashboard.seen.picture import Picture
from hub.dashboard.seen.replicas import Replica
from hub.dashboard.seen.signs import WORST_FIRST, Sign

AT_ONCE = 2.0
"""Seconds within which a site fell silent as one."""
UNHEARD = "Nobody hears it. It goes on with what it has."
SEEN = frozenset({"device-gone", "work-unplaced"})
"""Kinds that a page sees itself, at once and with what it means for the site."""
OF_DEPLOYMENTS = frozenset({"rollout-stuck", "secret-unsealed"})
"""Kinds whose subject is no device."""


class Need(Struct, frozen=True, kw_only=True):
    """One thing for a person to look at."""

    sign: Sign
    title: str
    href: str
    at: float = 0.0
    """Since when, 0.0 where nobody knows."""
    text: str
    brief: str = ""
    """The text for a wall, where it is shorter."""
    advice: str = ""
    """What to do, with commands between backticks; not for a wall."""
    about: frozenset[str] = frozenset()
    """The devices that it is about."""
    tells: frozenset[tuple[str, str]] = frozenset()
    """Kind and subject of alerts that would say the same."""


def of(picture: Picture) -> tuple[Need, ...]:
    """Return everything that needs a person; where somebody works, one is there."""
    devices = [e for e in picture.devices.values() if e.site not in picture.quiet]
    found = [
        *_dead(devices),
        *_failing(devices),
        *_nowhere(picture.replicas.values()),
        *_unwell(devices),
        *_silent(devices),
        *_alone(devices),
        *_undecided(picture),
        *_waiting(picture.waiting),
    ]
    return ordered(found)


def ordered(found: Iterable[Need]) -> tuple[Need, ...]:
    """Return needs, the worst first, then the newest."""
    return tuple(sorted(found, key=lambda each: (_rank(each), -each.at, each.title)))


def _rank(need: Need) -> int:
    return WORST_FIRST.index(need.sign)


def _names(devices: Iterable[DeviceLine]) -> frozenset[str]:
    return frozenset(each.name for each in devices)


def by_site(devices: Iterable[DeviceLine]) -> Iterator[tuple[str, list[DeviceLine]]]:
    """Yield sites with those of the devices that are there."""
    ordered = sorted(devices, key=lambda each: natural(each.site))
    for site, found in groupby(ordered, key=lambda each: each.site):
        yield site, list(found)


def _dead(devices: Iterable[DeviceLine]) -> Iterator[Need]:
    dead = (each for each in devices if each.word == "dead")
    for site, found in by_site(dead):
        down = [each.name for device in found for each in device.down]
        moved = sum(len(device.moved) for device in found)
        is_one = len(found) == 1
        who = found[0].name if is_one else f"{len(found)} devices of {site}"
        back = "it is back" if is_one else "they are back"
        has_moved = f"{counted(moved, 'replica')} moved"
        named = f"{few(dict.fromkeys(down))} {'is' if len(down) == 1 else 'are'} down"
        also = f", {has_moved} to neighbours" if moved else ""
        covered = "a neighbour plays its part" if moved else "it had nothing to run"
        yield Need(
            sign="down" if down else "look",
            title=f"{who} {'is' if is_one else 'are'} dead",
            href=f"/nodes/{found[0].name}" if is_one else f"/sites/{site}",
            at=max(each.since for each in found),
            text=f"{named} until {back}{also}. Look at its power and network."
            if down
            else f"Nobody is without service: {covered}.",
            brief=f"{named}{f', {has_moved}' if moved else ''}."
            if down
            else f"{covered[:1].upper()}{covered[1:]}.",
            about=_names(found),
        )


def _failing(devices: Iterable[DeviceLine]) -> Iterator[Need]:
    """Yield workloads that fail on devices that are heard."""
    found: dict[str, list[tuple[DeviceLine, Replica]]] = {}
    for device in devices:
        is_failing = device.sign == "down" and device.word != "dead"
        for each in device.down if is_failing else ():
            found.setdefault(each.workload, []).append((device, each))
    for workload, where in sorted(found.items()):
        device, first = max(where, key=lambda each: each[1].row.restarts)
        is_one, row = len(where) == 1, first.row
        is_one_site = len({each.site for each, _ in where}) == 1
        place = f"in {device.site}" if is_one_site else f"on {len(where)} devices"
        ended = f"ended {times(row.restarts)}" if row.restarts else "does not run"
        ended = "failed" if row.job else ended
        why = f": {row.reason}" if row.reason else ""
        named = device.short if is_one_site else device.name
        yield Need(
            sign="down",
            title=f"{workload} fails {place}",
            href=f"/nodes/{device.name}"
            if is_one
            else f"/deployments/{row.deployment}",
            at=max(each.row.since for _, each in where),
            text=f"On {named} it {ended}{why}.",
            brief=f"It {ended} on {named}.",
            about=_names(each for each, _ in where),
            tells=frozenset(
                ("flapping", f"{each.row.slot} on {each.row.node}") for _, each in where
            ),
        )


def _nowhere(replicas: Iterable[Replica]) -> Iterator[Need]:
    """Yield workloads with replicas that found no place."""
    found: dict[str, list[Replica]] = {}
    for each in replicas:
        if not each.row.node:
            found.setdefault(each.workload, []).append(each)
    for workload, homeless in sorted(found.items()):
        where = f"for {counted(len(homeless), 'replica')}"
        yield Need(
            sign="down",
            title=f"{workload} has no place {where}",
            href=f"/deployments/{homeless[0].row.deployment}",
            text=homeless[0].row.reason or "No device may run it.",
            brief="No device may run it.",
        )


def _unwell(devices: Iterable[DeviceLine]) -> Iterator[Need]:
    """Yield devices that are heard, and are not as they should be."""
    for each in devices:
        if each.sign == "look" and each.word != "dead":
            is_idle = each.word == "not ready"
            yield Need(
                sign="look",
                title=f"{each.name} {'can run nothing' if is_idle else 'is in doubt'}",
                href=f"/nodes/{each.name}",
                at=each.since,
                text=each.reason,
                about=_names([each]),
            )


def _silent(devices: Iterable[DeviceLine]) -> Iterator[Need]:
    sizes = Counter(each.site for each in devices)
    silent = (each for each in devices if each.word == "offline")
    for site, found in by_site(silent):
        times = [each.since for each in found]
        at_once = " in one second" if max(times) - min(times) < AT_ONCE else ""
        if len(found) == 1:
            title, href = f"{found[0].name} is silent", f"/nodes/{found[0].name}"
            text = brief = UNHEARD
        elif len(found) == sizes[site]:
            title, href = f"{site} is silent", f"/sites/{site}"
            text = (
                f"All {len(found)} devices went quiet{at_once}: its uplink, most "
                "likely. They go on by themselves."
            )
            brief = "Most likely its uplink. It goes on."
        else:
            title = f"{len(found)} devices of {site} are silent"
            href = f"/sites/{site}"
            text = brief = "Nobody hears them. They go on with what they have."
        yield Need(
            sign="silent",
            title=title,
            href=href,
            at=max(times),
            text=text,
            brief=brief,
            about=_names(found),
        )


def _alone(devices: Iterable[DeviceLine]) -> Iterator[Need]:
    alone = (each for each in devices if each.sign == "alone")
    for site, found in by_site(alone):
        is_one = len(found) == 1
        is_parted = all(each.word == "partitioned" for each in found)
        who = found[0].name if is_one else f"{len(found)} devices of {site}"
        lost = "lost the others" if is_parted else "lost the hub"
        said = sentence(found[0].reason)
        look = "Look at its network." if is_parted else "Look at its uplink."
        yield Need(
            sign="alone",
            title=f"{who} {lost}",
            href=f"/nodes/{found[0].name}" if is_one else f"/sites/{site}",
            at=max(each.since for each in found),
            text=f"{said} {look}".strip(),
            brief=said or "It plays on.",
            about=_names(found),
        )


def _undecided(picture: Picture) -> Iterator[Need]:
    """Yield rollouts that go on only with an operator's word."""
    courses = picture.rollouts.courses
    for line in picture.deployments:
        course = courses.get(line.name)
        memory = course.stage.memory if course else None
        if course is None or memory is None:
            continue
        what, href = f"{line.name} {course.fleet.version}", f"/deployments/{line.name}"
        sign: Sign = "look"
        if memory.phase == "promotable":
            sign, text = "new", "It waits for your promote, or your abort."
            title = f"{what} is up beside {course.fleet.fallback}"
        elif memory.phase == "paused" and memory.paused:
            title, text = f"{what} paused by itself", memory.paused
        else:
            continue
        yield Need(
            sign=sign,
            title=title,
            href=href,
            at=memory.since,
            text=text,
            tells=frozenset({("rollout-stuck", line.name)}),
        )


def _waiting(devices: tuple[DeviceLine, ...]) -> Iterator[Need]:
    if devices:
        sites = few(site for site, _ in by_site(devices))
        fingerprints = "their fingerprints" if len(devices) > 1 else "its fingerprint"
        wait = "device waits" if len(devices) == 1 else "devices wait"
        yield Need(
            sign="new",
            title=f"{len(devices)} {wait} to be let in",
            href="/enrol",
            at=max(each.since for each in devices),
            text=f"At {sites}. Compare {fingerprints}.",
        )


def joined(found: Iterable[Need], picture: Picture) -> tuple[Need, ...]:
    """Return what the pages found and what alerts say, the worst first."""
    all_ = list(found)
    for alert in _alerts(picture):
        if alert.sites and picture.quiet.keys() >= set(alert.sites):
            continue
        about, said = _devices(alert), {(alert.kind, each) for each in alert.subjects}
        place = next((i for i, e in enumerate(all_) if about and about <= e.about), -1)
        if any(said <= each.tells for each in all_):
            continue
        if place < 0:
            all_.append(_need(alert, picture))
        else:
            need = all_[place]
            text = f"{need.text} {_begun(alert, alert.text)}.".strip()
            all_[place] = replace(need, text=text)
    return ordered(all_)


def at(picture: Picture, site: str, devices: Collection[str]) -> Sequence[Need]:
    """Return what there is to know of some devices of a site beside how they are."""
    said = [_need(e, picture) for e in _alerts(picture) if _devices(e) & set(devices)]
    return (*_works(picture, site), *ordered(said))


def _works(picture: Picture, site: str) -> Iterator[Need]:
    """Yield that somebody works at a site."""
    if until := picture.quiet.get(site):
        clock = HubClock(now=picture.folded_at, zone=picture.backdrop.zone)
        yield Need(
            sign="rest",
            title=f"Somebody works at {site} until {clock.exact(until)[:-3]}",
            href="",
            text="No alert calls anybody else. Once it is done:",
            advice=f"`edgectl maintenance {site} --end`",
        )


def _alerts(picture: Picture) -> Iterator[AlertRow]:
    return (each for each in picture.backdrop.alerts if each.kind not in SEEN)


def _devices(alert: AlertRow) -> set[str]:
    """Return the devices that an alert is about; some are about a slot on one."""
    if alert.kind in OF_DEPLOYMENTS:
        return set()
    return {each.rpartition(" on ")[2] for each in alert.subjects}


def _need(alert: AlertRow, picture: Picture) -> Need:
    title, _, more = alert.text.partition(": ")
    return Need(
        sign="look",
        title=_begun(alert, title),
        href=_href(alert, picture),
        at=alert.began_at,
        text=sentence(more),
        advice=_marked(alert.advice),
    )


def _begun(alert: AlertRow, text: str) -> str:
    """Return a text as a sentence begins; a name stays as it is."""
    is_name = text.startswith(alert.subjects)
    return text if is_name else sentence(text).removesuffix(".")


def _href(alert: AlertRow, picture: Picture) -> str:
    """Return the page of the one thing that an alert is about, "" where none is."""
    if alert.count == 1 and alert.kind in OF_DEPLOYMENTS:
        return f"/deployments/{alert.subjects[0].partition('/')[0]}"
    known = _devices(alert) & picture.devices.keys()
    if len(known) == 1:
        return f"/nodes/{known.pop()}"
    return f"/sites/{alert.sites[0]}" if known and len(alert.sites) == 1 else ""


def _marked(advice: str) -> str:
    """Return what to do, with a command between backticks, as some have it already."""
    if not advice.startswith("edgectl "):
        return sentence(advice)
    command, comma, where = advice.partition(", ")
    return f"`{command}`{comma}{where}"


class Step(Struct, frozen=True, kw_only=True):
    """Something to do, with what it will mean and the command for it."""

    name: str
    hint: str
    text: str = ""
    command: str = ""
