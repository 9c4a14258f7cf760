"""What can be wrong with a device, and with what it runs.

A finding stays where nobody can tell that it is over: a silent device has the disk and
the clock that it had.
"""

from collections.abc import Iterator

from edge import placement
from edge.health_rules import CLOCK_ADVICE, CLOCK_SKEW_MAX, DAY, disk_advice
from edge.legible import few
from edge.model import MIB, WELL
from edge.names import deployment_of
from hub.alerts.shapes import Finding
from hub.alerts.situation import Situation
from hub.fleet.devices import Standing

GONE_AFTER = {"dead": 60.0, "offline": 300.0}
"""Seconds until a device counts as gone. Neighbours that call it dead have looked;
where nobody says anything it may start again, or its uplink be down for a moment."""
UNPLACED_AFTER = 300.0
"""Seconds: who deploys sees it at once, and may be about to mend it."""
DISK_SHARE, DISK_LOW, DISK_LEAST = 0.10, 1024 * MIB, 160 * MIB
"""A disk is low with a tenth of it free, but not above a GiB; and always below what one
image of common size takes (64 MiB stay free, see `node.device.disk_space`)."""
DISK_GOOD = 1.5
"""Times as much has to be free for it to be well again."""
RETURNS_MAX, RESTARTS_MAX = 6, 5
"""In an hour. A person who tries something starts a device two or three times."""
CLOCK_GOOD = 10.0
"""Seconds of clock skew below which the alert ends."""
CLOCK_AFTER = 600.0
"""Seconds: after a start without a battery-backed clock NTP needs a moment."""


def gone(seen: Situation) -> Iterator[Finding]:
    """Yield devices nobody hears whose work runs nowhere else, by all the hub knows."""
    running = _running(seen)
    for standing in seen.members:
        link = seen.link(standing)
        assignment = seen.view.assignments.get(standing.device)
        if link.word not in GONE_AFTER or standing.heard is None or assignment is None:
            continue
        known = seen.view.ledger.deployments
        wanted = (e.slot for e in assignment.replicas if e.deployment in known)
        lost = sorted(slot for slot in wanted if slot not in running)
        if not lost:
            continue
        word = "is dead" if link.word == "dead" else "is not heard of"
        yield Finding(
            kind="device-gone",
            subject=standing.name,
            site=standing.site,
            text=f"{standing.name} {word}, and nobody else runs {few(lost)}",
            advice=f"edgectl describe node {standing.name}",
            after=GONE_AFTER[link.word],
        )


def unplaced(seen: Situation) -> Iterator[Finding]:
    """Yield replicas for which no device is good enough."""
    for each in seen.view.placement.unplaced:
        name = deployment_of(each.slot)
        yield Finding(
            kind="work-unplaced",
            subject=each.slot,
            text=placement.explain(each),
            advice=f"edgectl ps {name}",
            after=UNPLACED_AFTER,
        )


def data_left_behind(seen: Situation) -> Iterator[Finding]:
    """Yield replicas that run on another device than their data."""
    for volume in seen.view.left_behind:
        standing = seen.view.standings.get(volume.node)
        yield Finding(
            kind="data-left-behind",
            subject=volume.slot,
            site=standing.site if standing else "",
            text=volume.summary,
            advice=volume.command,
        )


def disks(seen: Situation) -> Iterator[Finding]:
    """Yield devices whose disk fills."""
    for standing in seen.members:
        facts = standing.heard.facts if standing.heard else None
        if facts is None or not facts.disk_total:
            continue
        low = max(min(facts.disk_total * DISK_SHARE, DISK_LOW), DISK_LEAST)
        if facts.disk >= low * DISK_GOOD:
            continue
        name, free = standing.name, facts.disk // MIB
        yield Finding(
            kind="disk-filling",
            subject=name,
            site=standing.site,
            text=f"the disk of {name} has {free} of {facts.disk_total // MIB} MiB left",
            advice=disk_advice(name),
            is_lasting=facts.disk >= low or not standing.is_reporting,
        )


def flapping(seen: Situation) -> Iterator[Finding]:
    """Yield devices that lose the hub again and again, and replicas that end so."""
    for standing in seen.members:
        count = seen.returns.get(standing.name, 0)
        if count:
            yield Finding(
                kind="flapping",
                subject=standing.name,
                site=standing.site,
                text=f"{standing.name} lost the hub {count} times in an hour",
                advice="look at its uplink and its power supply",
                is_lasting=count < RETURNS_MAX,
            )
        yield from _restarting(seen, standing)


def _restarting(seen: Situation, standing: Standing) -> Iterator[Finding]:
    report = standing.heard.report if standing.heard else None
    for each in report.replicas if report else ():
        subject = f"{each.slot} on {standing.name}"
        count = seen.restarts.get(subject, 0)
        if count:
            yield Finding(
                kind="flapping",
                subject=subject,
                site=standing.site,
                text=f"{subject} was started again {count} times in an hour",
                advice=f"edgectl ps {each.deployment}",
                is_lasting=count < RESTARTS_MAX,
            )


def clocks(seen: Situation) -> Iterator[Finding]:
    """Yield devices whose clock is wrong."""
    for standing in seen.members:
        ahead = seen.clocks.get(standing.name, 0.0)
        if abs(ahead) < CLOCK_GOOD:
            continue
        side, apart = "ahead" if ahead > 0 else "behind", abs(ahead)
        said = f"{apart:.0f} s" if apart < 2 * DAY else f"{apart / DAY:.0f} days"
        yield Finding(
            kind="clock-wrong",
            subject=standing.name,
            site=standing.site,
            text=f"the clock of {standing.name} is {said} {side}",
            advice=f"on {standing.name}: {CLOCK_ADVICE}",
            after=CLOCK_AFTER,
            is_lasting=abs(ahead) < CLOCK_SKEW_MAX or not standing.is_reporting,
        )


def _running(seen: Situation) -> frozenset[str]:
    """Return the slots that run on a device which somebody hears."""
    return frozenset(
        each.slot
        for standing in seen.members
        if standing.heard and seen.link(standing).word not in GONE_AFTER
        for each in standing.heard.report.replicas
        if each.state in WELL
    )
