"""Alert rules for devices and their replicas.

A finding persists while the hub cannot confirm that it is over: an offline device keeps
its last reported disk space and clock skew.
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
"""Device state → seconds until the alert.

"dead" is confirmed by neighbours; an "offline" device may only be rebooting or have a
brief uplink outage.
"""
UNPLACED_AFTER = 300.0
"""Seconds. The operator who deploys sees it at once and may be about to fix it."""
DISK_SHARE, DISK_LOW, DISK_LEAST = 0.10, 1024 * MIB, 160 * MIB
"""A disk is low below 10 % free, capped at 1 GiB, and always below the size of a
typical image (64 MiB are reserved, see `node.device.disk_space`)."""
DISK_GOOD = 1.5
"""The alert ends when free space reaches this multiple of the threshold."""
RETURNS_MAX, RESTARTS_MAX = 6, 5
"""Per hour. A person who is testing restarts a device two or three times."""
CLOCK_GOOD = 10.0
"""Seconds of clock skew below which the alert ends."""
CLOCK_AFTER = 600.0
"""Seconds. NTP needs time after a boot without a battery-backed clock."""


def gone(snapshot: Situation) -> Iterator[Finding]:
    """Yield unreachable devices whose replicas are not known to run elsewhere."""
    running = _running_slots(snapshot)
    for device in snapshot.members:
        link = snapshot.link(device)
        assignment = snapshot.view.assignments.get(device.device)
        if link.word not in GONE_AFTER or device.heard is None or assignment is None:
            continue
        deployments = snapshot.view.ledger.deployments
        assigned = (e.slot for e in assignment.replicas if e.deployment in deployments)
        lost = sorted(slot for slot in assigned if slot not in running)
        if not lost:
            continue
        state = "is dead" if link.word == "dead" else "is unreachable"
        yield Finding(
            kind="device-gone",
            subject=device.name,
            site=device.site,
            text=f"{device.name} {state}, and no other device runs {few(lost)}",
            advice=f"edgectl describe node {device.name}",
            after=GONE_AFTER[link.word],
        )


def unplaced(snapshot: Situation) -> Iterator[Finding]:
    """Yield replicas that cannot be scheduled on any device."""
    for replica in snapshot.view.placement.unplaced:
        name = deployment_of(replica.slot)
        yield Finding(
            kind="work-unplaced",
            subject=replica.slot,
            text=placement.explain(replica),
            advice=f"edgectl ps {name}",
            after=UNPLACED_AFTER,
        )


def data_left_behind(snapshot: Situation) -> Iterator[Finding]:
    """Yield replicas that run on a different device than their volume."""
    for volume in snapshot.view.left_behind:
        device = snapshot.view.standings.get(volume.node)
        yield Finding(
            kind="data-left-behind",
            subject=volume.slot,
            site=device.site if device else "",
            text=volume.summary,
            advice=volume.command,
        )


def disks(snapshot: Situation) -> Iterator[Finding]:
    """Yield devices that are low on disk space."""
    for device in snapshot.members:
        facts = device.heard.facts if device.heard else None
        if facts is None or not facts.disk_total:
            continue
        low = max(min(facts.disk_total * DISK_SHARE, DISK_LOW), DISK_LEAST)
        if facts.disk >= low * DISK_GOOD:
            continue
        name, free = device.name, facts.disk // MIB
        yield Finding(
            kind="disk-filling",
            subject=name,
            site=device.site,
            text=f"the disk of {name} has {free} of {facts.disk_total // MIB} MiB left",
            advice=disk_advice(name),
            is_lasting=facts.disk >= low or not device.is_reporting,
        )


def flapping(snapshot: Situation) -> Iterator[Finding]:
    """Yield devices that keep reconnecting and replicas that keep restarting."""
    for device in snapshot.members:
        count = snapshot.returns.get(device.name, 0)
        if count:
            yield Finding(
                kind="flapping",
                subject=device.name,
                site=device.site,
                text=f"{device.name} reconnected to the hub {count} times in an hour",
                advice="check its uplink and power supply",
                is_lasting=count < RETURNS_MAX,
            )
        yield from _restarting_replicas(snapshot, device)


def _restarting_replicas(snapshot: Situation, device: Standing) -> Iterator[Finding]:
    report = device.heard.report if device.heard else None
    for replica in report.replicas if report else ():
        subject = f"{replica.slot} on {device.name}"
        count = snapshot.restarts.get(subject, 0)
        if count:
            yield Finding(
                kind="flapping",
                subject=subject,
                site=device.site,
                text=f"{subject} restarted {count} times in an hour",
                advice=f"edgectl ps {replica.deployment}",
                is_lasting=count < RESTARTS_MAX,
            )


def clocks(snapshot: Situation) -> Iterator[Finding]:
    """Yield devices whose clock differs from the hub's."""
    for device in snapshot.members:
        ahead = snapshot.clocks.get(device.name, 0.0)
        if abs(ahead) < CLOCK_GOOD:
            continue
        side, skew = "ahead" if ahead > 0 else "behind", abs(ahead)
        amount = f"{skew:.0f} s" if skew < 2 * DAY else f"{skew / DAY:.0f} days"
        yield Finding(
            kind="clock-wrong",
            subject=device.name,
            site=device.site,
            text=f"the clock of {device.name} is {amount} {side}",
            advice=f"on {device.name}: {CLOCK_ADVICE}",
            after=CLOCK_AFTER,
            is_lasting=abs(ahead) < CLOCK_SKEW_MAX or not device.is_reporting,
        )


def _running_slots(snapshot: Situation) -> frozenset[str]:
    """Return the replica slots that run on a reachable device."""
    return frozenset(
        replica.slot
        for device in snapshot.members
        if device.heard and snapshot.link(device).word not in GONE_AFTER
        for replica in device.heard.report.replicas
        if replica.state in WELL
    )
