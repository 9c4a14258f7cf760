"""The "Needs attention" list: problems in the snapshot merged with the hub's alerts.

It lists causes, not symptoms, worst first: outages, then failures that are covered,
then offline and pending devices. An offline site is one item, not one per device. An
alert about a device that is already listed joins that item. Sites under maintenance are
left out.
"""

from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Sequence
from itertools import groupby

from msgspec import Struct
from msgspec.structs import replace

from edge.api.alerts import AlertRow
from edge.legible import counted, few
from hub.dashboard.parts.times import HubClock
from hub.dashboard.seen.badges import WORST_FIRST, Sign
from hub.dashboard.seen.devices import DeviceLine, natural, sentence, times
from hub.dashboard.seen.picture import Picture
from hub.dashboard.seen.replicas import Replica

AT_ONCE = 2.0
"""Seconds within which a site's devices count as having gone offline together."""
UNHEARD = "It is unreachable. It keeps its last configuration."
SEEN = frozenset({"device-gone", "work-unplaced"})
"""Alert kinds that the snapshot already shows, sooner and with their impact."""
OF_DEPLOYMENTS = frozenset({"rollout-stuck", "secret-unsealed"})
"""Alert kinds whose subject is a deployment or secret, not a device."""


class Need(Struct, frozen=True, kw_only=True):
    """One problem that needs an operator's attention."""

    badge: Sign
    title: str
    href: str
    at: float = 0.0
    """When it started, or 0.0 if that is unknown."""
    text: str
    brief: str = ""
    """A shorter text for the wall display."""
    advice: str = ""
    """Advice, with commands in backticks; not shown on the wall display."""
    about: frozenset[str] = frozenset()
    """The names of the affected devices."""
    tells: frozenset[tuple[str, str]] = frozenset()
    """Kind and subject of the alerts that would duplicate this item."""


def of(snapshot: Picture) -> tuple[Need, ...]:
    """Return the snapshot's problems, except at sites under maintenance."""
    devices = [e for e in snapshot.devices.values() if e.site not in snapshot.quiet]
    items = [
        *_dead(devices),
        *_failing(devices),
        *_unschedulable(snapshot.replicas.values()),
        *_degraded(devices),
        *_offline(devices),
        *_isolated(devices),
        *_blocked_rollouts(snapshot),
        *_awaiting_approval(snapshot.waiting),
    ]
    return ordered(items)


def ordered(items: Iterable[Need]) -> tuple[Need, ...]:
    """Sort items worst first, then newest first."""
    return tuple(sorted(items, key=lambda each: (_rank(each), -each.at, each.title)))


def _rank(item: Need) -> int:
    return WORST_FIRST.index(item.badge)


def _names(devices: Iterable[DeviceLine]) -> frozenset[str]:
    return frozenset(each.name for each in devices)


def by_site(devices: Iterable[DeviceLine]) -> Iterator[tuple[str, list[DeviceLine]]]:
    """Yield each site with its devices, in natural order."""
    in_order = sorted(devices, key=lambda each: natural(each.site))
    for site, members in groupby(in_order, key=lambda each: each.site):
        yield site, list(members)


def _dead(devices: Iterable[DeviceLine]) -> Iterator[Need]:
    dead = (each for each in devices if each.state == "dead")
    for site, group in by_site(dead):
        down = [each.name for device in group for each in device.down]
        moved = sum(len(device.moved) for device in group)
        is_one = len(group) == 1
        subject = group[0].name if is_one else f"{len(group)} devices of {site}"
        back = "it is back" if is_one else "they are back"
        has_moved = f"{counted(moved, 'replica')} moved"
        named = f"{few(dict.fromkeys(down))} {'is' if len(down) == 1 else 'are'} down"
        also = f", {has_moved} to neighbours" if moved else ""
        covered = "a neighbour took over" if moved else "it had nothing to run"
        yield Need(
            badge="down" if down else "warning",
            title=f"{subject} {'is' if is_one else 'are'} dead",
            href=f"/nodes/{group[0].name}" if is_one else f"/sites/{site}",
            at=max(each.since for each in group),
            text=f"{named} until {back}{also}. Check its power and network."
            if down
            else f"No service is down: {covered}.",
            brief=f"{named}{f', {has_moved}' if moved else ''}."
            if down
            else f"{covered[:1].upper()}{covered[1:]}.",
            about=_names(group),
        )


def _failing(devices: Iterable[DeviceLine]) -> Iterator[Need]:
    """Yield workloads that are failing on devices that are not dead."""
    by_workload: dict[str, list[tuple[DeviceLine, Replica]]] = {}
    for device in devices:
        is_failing = device.badge == "down" and device.state != "dead"
        for each in device.down if is_failing else ():
            by_workload.setdefault(each.workload, []).append((device, each))
    for workload, failures in sorted(by_workload.items()):
        device, first = max(failures, key=lambda each: each[1].row.restarts)
        is_one, row = len(failures) == 1, first.row
        is_one_site = len({each.site for each, _ in failures}) == 1
        place = f"in {device.site}" if is_one_site else f"on {len(failures)} devices"
        ended = f"exited {times(row.restarts)}" if row.restarts else "is not running"
        ended = "failed" if row.job else ended
        why = f": {row.reason}" if row.reason else ""
        named = device.short_name if is_one_site else device.name
        yield Need(
            badge="down",
            title=f"{workload} is failing {place}",
            href=f"/nodes/{device.name}"
            if is_one
            else f"/deployments/{row.deployment}",
            at=max(each.row.since for _, each in failures),
            text=f"On {named} it {ended}{why}.",
            brief=f"It {ended} on {named}.",
            about=_names(each for each, _ in failures),
            tells=frozenset(
                ("flapping", f"{each.row.slot} on {each.row.node}")
                for _, each in failures
            ),
        )


def _unschedulable(replicas: Iterable[Replica]) -> Iterator[Need]:
    """Yield workloads that have unschedulable replicas."""
    by_workload: dict[str, list[Replica]] = {}
    for replica in replicas:
        if not replica.row.node:
            by_workload.setdefault(replica.workload, []).append(replica)
    for workload, unplaced in sorted(by_workload.items()):
        count = counted(len(unplaced), "replica")
        yield Need(
            badge="down",
            title=f"{workload}: {count} cannot be scheduled",
            href=f"/deployments/{unplaced[0].row.deployment}",
            text=unplaced[0].row.reason or "No device can run it.",
            brief="No device can run it.",
        )


def _degraded(devices: Iterable[DeviceLine]) -> Iterator[Need]:
    """Yield devices that are not ready or have raised an alarm."""
    for device in devices:
        if device.badge == "warning" and device.state != "dead":
            is_idle = device.state == "not ready"
            problem = "is not ready" if is_idle else "raised an alarm"
            yield Need(
                badge="warning",
                title=f"{device.name} {problem}",
                href=f"/nodes/{device.name}",
                at=device.since,
                text=device.reason,
                about=_names([device]),
            )


def _offline(devices: Iterable[DeviceLine]) -> Iterator[Need]:
    sizes = Counter(each.site for each in devices)
    offline = (each for each in devices if each.state == "offline")
    for site, group in by_site(offline):
        times = [each.since for each in group]
        at_once = " at once" if max(times) - min(times) < AT_ONCE else ""
        if len(group) == 1:
            title, href = f"{group[0].name} is offline", f"/nodes/{group[0].name}"
            text = brief = UNHEARD
        elif len(group) == sizes[site]:
            title, href = f"{site} is offline", f"/sites/{site}"
            text = (
                f"All {len(group)} devices went offline{at_once}: most likely the "
                "site's uplink is down. They keep running on their own."
            )
            brief = "Most likely its uplink is down."
        else:
            title = f"{len(group)} devices of {site} are offline"
            href = f"/sites/{site}"
            text = brief = "They are unreachable. They keep their last configuration."
        yield Need(
            badge="offline",
            title=title,
            href=href,
            at=max(times),
            text=text,
            brief=brief,
            about=_names(group),
        )


def _isolated(devices: Iterable[DeviceLine]) -> Iterator[Need]:
    isolated = (each for each in devices if each.badge == "isolated")
    for site, group in by_site(isolated):
        is_one = len(group) == 1
        is_parted = all(each.state == "partitioned" for each in group)
        subject = group[0].name if is_one else f"{len(group)} devices of {site}"
        problem = "cannot reach neighbours" if is_parted else "cannot reach the hub"
        reason = sentence(group[0].reason)
        advice = "Check its network." if is_parted else "Check its uplink."
        yield Need(
            badge="isolated",
            title=f"{subject} {problem}",
            href=f"/nodes/{group[0].name}" if is_one else f"/sites/{site}",
            at=max(each.since for each in group),
            text=f"{reason} {advice}".strip(),
            brief=reason or "It keeps running.",
            about=_names(group),
        )


def _blocked_rollouts(snapshot: Picture) -> Iterator[Need]:
    """Yield rollouts that continue only after an operator's command."""
    rollouts = snapshot.rollouts.courses
    for line in snapshot.deployments:
        rollout = rollouts.get(line.name)
        memory = rollout.stage.memory if rollout else None
        if rollout is None or memory is None:
            continue
        what, href = f"{line.name} {rollout.fleet.version}", f"/deployments/{line.name}"
        badge: Sign = "warning"
        if memory.phase == "promotable":
            badge, text = "new", "Promote or abort it."
            title = f"{what} is running next to revision {rollout.fleet.fallback}"
        elif memory.phase == "paused" and memory.paused:
            title, text = f"{what} was paused automatically", memory.paused
        else:
            continue
        yield Need(
            badge=badge,
            title=title,
            href=href,
            at=memory.since,
            text=text,
            tells=frozenset({("rollout-stuck", line.name)}),
        )


def _awaiting_approval(devices: tuple[DeviceLine, ...]) -> Iterator[Need]:
    if devices:
        sites = few(site for site, _ in by_site(devices))
        fingerprints = "their fingerprints" if len(devices) > 1 else "its fingerprint"
        yield Need(
            badge="new",
            title=f"{counted(len(devices), 'device')} awaiting approval",
            href="/enrol",
            at=max(each.since for each in devices),
            text=f"At {sites}. Compare {fingerprints}.",
        )


def joined(problems: Iterable[Need], snapshot: Picture) -> tuple[Need, ...]:
    """Merge the hub's alerts into the items without duplicates, worst first."""
    items = list(problems)
    for alert in _alerts(snapshot):
        if alert.sites and snapshot.quiet.keys() >= set(alert.sites):
            continue
        devices, keys = _devices(alert), {(alert.kind, each) for each in alert.subjects}
        index = next(
            (i for i, e in enumerate(items) if devices and devices <= e.about), -1
        )
        if any(keys <= each.tells for each in items):
            continue
        if index < 0:
            items.append(_alert_item(alert, snapshot))
        else:
            item = items[index]
            text = f"{item.text} {_capitalise(alert, alert.text)}.".strip()
            items[index] = replace(item, text=text)
    return ordered(items)


def at(snapshot: Picture, site: str, devices: Collection[str]) -> Sequence[Need]:
    """Return a site's maintenance notice and the alerts for these devices."""
    items = [
        _alert_item(e, snapshot)
        for e in _alerts(snapshot)
        if _devices(e) & set(devices)
    ]
    return (*_maintenance(snapshot, site), *ordered(items))


def _maintenance(snapshot: Picture, site: str) -> Iterator[Need]:
    """Yield a notice if the site is under maintenance."""
    if until := snapshot.quiet.get(site):
        clock = HubClock(now=snapshot.folded_at, zone=snapshot.backdrop.zone)
        yield Need(
            badge="inactive",
            title=f"{site} is under maintenance until {clock.exact_time(until)[:-3]}",
            href="",
            text="Its alerts are silenced. To end it early:",
            advice=f"`edgectl maintenance {site} --end`",
        )


def _alerts(snapshot: Picture) -> Iterator[AlertRow]:
    return (each for each in snapshot.backdrop.alerts if each.kind not in SEEN)


def _devices(alert: AlertRow) -> set[str]:
    """Return the devices that an alert affects; a subject may be "slot on device"."""
    if alert.kind in OF_DEPLOYMENTS:
        return set()
    return {each.rpartition(" on ")[2] for each in alert.subjects}


def _alert_item(alert: AlertRow, snapshot: Picture) -> Need:
    title, _, more = alert.text.partition(": ")
    return Need(
        badge="warning",
        title=_capitalise(alert, title),
        href=_href(alert, snapshot),
        at=alert.began_at,
        text=sentence(more),
        advice=_format_advice(alert.advice),
    )


def _capitalise(alert: AlertRow, text: str) -> str:
    """Capitalise a text, unless it starts with the name of a subject."""
    is_name = text.startswith(alert.subjects)
    return text if is_name else sentence(text).removesuffix(".")


def _href(alert: AlertRow, snapshot: Picture) -> str:
    """Return the link to an alert's single subject, or "" if there is none."""
    if alert.count == 1 and alert.kind in OF_DEPLOYMENTS:
        return f"/deployments/{alert.subjects[0].partition('/')[0]}"
    known = _devices(alert) & snapshot.devices.keys()
    if len(known) == 1:
        return f"/nodes/{known.pop()}"
    return f"/sites/{alert.sites[0]}" if known and len(alert.sites) == 1 else ""


def _format_advice(advice: str) -> str:
    """Put an advice's leading `edgectl` command in backticks."""
    if not advice.startswith("edgectl "):
        return sentence(advice)
    command, comma, where = advice.partition(", ")
    return f"`{command}`{comma}{where}"


class Step(Struct, frozen=True, kw_only=True):
    """An action with its effect and a command to copy; the page itself has no key."""

    name: str
    hint: str
    text: str = ""
    command: str = ""
