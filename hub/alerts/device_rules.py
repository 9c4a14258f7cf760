"""Alert rules for devices and their replicas.

A detected problem stays active until the hub can confirm that it is over. For an offline device,
the rules therefore use its last reported disk space and clock skew.
"""

from collections.abc import Iterator

from edge import health_rules, placement
from edge.documents import schemas
from edge.health_rules import CLOCK_SKEW_MAX, CLOCK_SYNC_COMMAND, low_disk_space_advice
from edge.model import WELL, DeviceProblem
from edge.names import deployment_of
from edge.services import firewalls
from edge.text_utils import join_truncated
from edge.units import DAY, MIB
from edge.upgrades.releases import REBOOTING_FEATURE
from hub.alerts.inputs import AlertInput
from hub.alerts.models import DetectedProblem
from hub.fleet.devices import DeviceStatus

DOWN_ALERT_DELAYS = {"dead": 60.0, "offline": 300.0}
"""Seconds that a device must be in each state before it raises an alert.

"dead" is confirmed by neighbouring devices, so its alert comes sooner. An "offline" device may only
be rebooting or have a brief uplink outage.
"""
REBOOT_ALERT_DELAY = 600.0
"""The delay for a device that announced a reboot; its neighbours wait as long."""
UNSCHEDULABLE_ALERT_DELAY = 300.0
"""Seconds before an unschedulable replica raises an alert, so the operator can fix it first."""
DEGRADED_ALERT_DELAY = 60.0
DISK_ALERT_HYSTERESIS = 1.5
"""A low disk space alert ends when free space reaches this multiple of the threshold."""
RECONNECTS_MAX, RESTARTS_MAX = 6, 5
"""Device reconnects and replica restarts per hour that raise a flapping alert.

The limits allow for a person who restarts a device two or three times while testing.
"""
CLOCK_SKEW_RESOLVE_THRESHOLD = 10.0
"""Seconds of clock skew below which the alert ends."""
CLOCK_ALERT_DELAY = 600.0  # many devices have no battery-backed clock
"""Seconds that a clock must be wrong before an alert, to give NTP time after a boot."""


def check_devices_down(snapshot: AlertInput) -> Iterator[DetectedProblem]:
    """Yield unreachable devices whose replicas are not known to run elsewhere."""
    running = _running_slots(snapshot)
    stuck = {each.name for each in snapshot.upgrade.progress.devices if each.is_stuck}
    upgrading = {name for name, each in snapshot.upgrade.permits.items() if each.granted_at} - stuck
    for device in snapshot.approved_devices:
        link = snapshot.device_connectivity(device)
        assignment = snapshot.view.assignments.get(device.device)
        if link.state not in DOWN_ALERT_DELAYS or device.latest is None or assignment is None:
            continue
        deployments = snapshot.view.ledger.deployments
        assigned = (e.slot for e in assignment.replicas if e.deployment in deployments)
        lost = sorted(slot for slot in assigned if slot not in running)
        if not lost:
            continue
        state = "is dead" if link.state == "dead" else "is unreachable"
        is_rebooting = REBOOTING_FEATURE in schemas.reported_features(device.latest.report.schemas)
        yield DetectedProblem(
            kind="device-gone",
            subject=device.name,
            site=device.site,
            text=f"{device.name} {state}, and no other device runs {join_truncated(lost)}",
            advice=f"edgectl describe node {device.name}",
            delay=REBOOT_ALERT_DELAY if is_rebooting else DOWN_ALERT_DELAYS[link.state],
            only_sustains=device.name in upgrading,
        )


def check_unschedulable(snapshot: AlertInput) -> Iterator[DetectedProblem]:
    """Yield replicas that cannot be scheduled on any device."""
    for replica in snapshot.view.placement.unplaced:
        yield DetectedProblem(
            kind="work-unplaced",
            subject=replica.slot,
            text=placement.explain(replica),
            advice=f"edgectl ps {deployment_of(replica.slot)}",
            delay=UNSCHEDULABLE_ALERT_DELAY,
        )


def check_data_left_behind(snapshot: AlertInput) -> Iterator[DetectedProblem]:
    """Yield a problem for each replica that runs on one device while its volume is on another."""
    for volume in snapshot.view.left_behind:
        device = snapshot.view.statuses.get(volume.node)
        yield DetectedProblem(
            kind="data-left-behind",
            subject=volume.slot,
            site=device.site if device else "",
            text=f"{volume.summary}; {volume.remedies}",
            advice=volume.command,
        )


def check_disk_space(snapshot: AlertInput) -> Iterator[DetectedProblem]:
    """Yield devices that are low on disk space."""
    for device in snapshot.approved_devices:
        facts = device.latest.facts if device.latest else None
        if facts is None or not facts.disk_total:
            continue
        low = health_rules.low_disk_threshold(facts.disk_total)
        if facts.disk >= low * DISK_ALERT_HYSTERESIS:
            continue
        name = device.name
        free = facts.disk // MIB
        yield DetectedProblem(
            kind="disk-filling",
            subject=name,
            site=device.site,
            text=f"the disk of {name} has {free} of {facts.disk_total // MIB} MiB left",
            advice=low_disk_space_advice(name),
            only_sustains=facts.disk >= low or not device.is_reporting,
        )


def check_degraded_devices(snapshot: AlertInput) -> Iterator[DetectedProblem]:
    """Yield devices that report a fallback or a fault of their own."""
    for device in snapshot.approved_devices:
        faults = [each for each in device.problems if not each.is_limitation]
        facts = device.latest.facts if device.latest else None
        if facts and facts.firewall:
            summary = firewalls.describe_blocking_firewall(facts.firewall)
            faults.append(DeviceProblem(kind="firewall", summary=summary, advice="edgectl doctor"))
        if faults:
            yield DetectedProblem(
                kind="device-degraded",
                subject=device.name,
                site=device.site,
                text=f"{device.name}: {join_truncated([each.summary for each in faults])}",
                advice=faults[0].advice,
                delay=DEGRADED_ALERT_DELAY,
                only_sustains=not device.is_reporting,
            )


def check_flapping(snapshot: AlertInput) -> Iterator[DetectedProblem]:
    """Yield devices that keep reconnecting and replicas that keep restarting."""
    for device in snapshot.approved_devices:
        count = snapshot.reconnects.get(device.name, 0)
        if count:
            yield DetectedProblem(
                kind="flapping",
                subject=device.name,
                site=device.site,
                text=f"{device.name} reconnected to the hub {count} times in an hour",
                advice="check its uplink and power supply",
                only_sustains=count < RECONNECTS_MAX,
            )
        yield from _restarting_replicas(snapshot, device)


def _restarting_replicas(snapshot: AlertInput, device: DeviceStatus) -> Iterator[DetectedProblem]:
    report = device.latest.report if device.latest else None
    for replica in report.replicas if report else ():
        subject = f"{replica.slot} on {device.name}"
        # An update resets the replica's counter, and may have fixed the cause.
        count = min(snapshot.restarts.get(subject, 0), replica.restarts)
        if count:
            yield DetectedProblem(
                kind="flapping",
                subject=subject,
                site=device.site,
                text=f"{subject} restarted {count} times in an hour",
                advice=f"edgectl ps {replica.deployment}",
                only_sustains=count < RESTARTS_MAX,
            )


def check_clock_skew(snapshot: AlertInput) -> Iterator[DetectedProblem]:
    """Yield devices whose clock differs from the hub's."""
    for device in snapshot.approved_devices:
        ahead = snapshot.clock_skews.get(device.name, 0.0)
        if abs(ahead) < CLOCK_SKEW_RESOLVE_THRESHOLD:
            continue
        side = "ahead" if ahead > 0 else "behind"
        skew = abs(ahead)
        amount = f"{skew:.0f} s" if skew < 2 * DAY else f"{skew / DAY:.0f} days"
        yield DetectedProblem(
            kind="clock-wrong",
            subject=device.name,
            site=device.site,
            text=f"the clock of {device.name} is {amount} {side}",
            advice=f"on {device.name}: {CLOCK_SYNC_COMMAND}",
            delay=CLOCK_ALERT_DELAY,
            only_sustains=abs(ahead) < CLOCK_SKEW_MAX or not device.is_reporting,
        )


def _running_slots(snapshot: AlertInput) -> frozenset[str]:
    """Return the IDs of the replicas that run on a reachable device."""
    return frozenset(
        replica.slot
        for device in snapshot.approved_devices
        if device.latest and snapshot.device_connectivity(device).state not in DOWN_ALERT_DELAYS
        for replica in device.latest.report.replicas
        if replica.state in WELL
    )
