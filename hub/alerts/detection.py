"""Selects the problems that raise alerts, and sets how long each must last first."""

from collections import defaultdict
from collections.abc import Iterable, Mapping

from msgspec import structs

from edge.api.alerts import AlertKind
from edge.documents import SiteRecord
from edge.health import FleetRows, Kind, Problem, deployments, recovery
from edge.rollout import opening_hours
from edge.upgrades.releases import REBOOTING_FEATURE
from edge.util.text_utils import join_truncated
from edge.util.units import DAY, HOUR, MINUTE
from hub.alerts.models import DetectedProblem

DELAYS: Mapping[Kind, float] = {
    Kind.BROKER_UNREACHABLE: MINUTE,  # its restart takes less
    Kind.NOTIFICATIONS_FAILING: 5 * MINUTE,  # a receiver's restart takes less
    Kind.METRICS_DELAYED: 2 * MINUTE,  # the next retry may succeed
    Kind.DEVICE_CERTIFICATE_EXPIRING: MINUTE,
    Kind.DEVICE_DEAD: MINUTE,  # its neighbours have confirmed it
    Kind.DEVICE_OFFLINE: 5 * MINUTE,  # it may be rebooting, or have a brief uplink outage
    Kind.DEVICE_REBOOTING: 10 * MINUTE,  # its neighbours wait as long
    Kind.REPLACEMENT_AWAITED: 5 * MINUTE,
    Kind.DEVICE_DEGRADED: MINUTE,
    Kind.DEVICE_DISCONNECTED: 10 * MINUTE,  # it may only be backing off after a brief outage
    Kind.RUNTIME_FAILED: 5 * MINUTE,  # Podman may be slow to start after a boot
    Kind.DNS_NOT_SERVED: 5 * MINUTE,
    Kind.NO_VOTERS: 5 * MINUTE,  # the operator may be setting them
    Kind.ROTATION_FAILED: MINUTE,
    Kind.CLOCK_WRONG: 10 * MINUTE,  # for NTP, as many devices have no battery-backed clock
    Kind.ADDRESS_CONFLICT: 30.0,  # two devices hold it briefly in a handover
    Kind.ADDRESS_DOWN: 30.0,
    Kind.REDUNDANCY_LOST: 5 * MINUTE,  # a reboot takes less
    Kind.VOTER_GONE: MINUTE,  # the operator may be replacing it
    Kind.SECRET_MISSING: MINUTE,
    Kind.SECRET_UNDELIVERED: 5 * MINUTE,  # the standby that has it may be rebooting
    Kind.ROLLOUT_BLOCKED: MINUTE,
    Kind.ROLLOUT_STALLED: MINUTE,
    Kind.ROLLOUT_FAILED: MINUTE,
    Kind.ROLLOUT_INCOMPLETE: MINUTE,
    Kind.ROLLBACK_INCOMPLETE: MINUTE,
    Kind.SWITCH_WAITING: 10 * MINUTE,  # the device may only be rebooting, or on trial
    Kind.SWITCH_BLOCKED: 10 * MINUTE,
    Kind.AWAITING_PROMOTION: DAY,  # the operator may be asleep
    Kind.UPGRADE_BLOCKED: 5 * MINUTE,  # the next try may succeed
    Kind.UPGRADE_WAITING: HOUR,  # beyond the limit of any busy probe
    Kind.WORKLOAD_DOWN: 30.0,  # a restart takes less; a failover also has a grace period
    Kind.WORKLOAD_NOT_READY: 30.0,  # a handover or an election takes less
    Kind.WORKLOAD_STARTING: 10 * MINUTE,  # it has no users yet
    Kind.NO_MATCHING_DEVICE: 30.0,
    Kind.JOB_MISSED: 30.0,
    Kind.REPLICA_UNHEALTHY: 30.0,
    Kind.REPLICA_FAILING: 10 * MINUTE,  # a crash loop raises `flapping` sooner
    Kind.REPLICA_PENDING: HOUR,  # a download over a slow uplink takes long
    Kind.REPLICA_UNSCHEDULABLE: 5 * MINUTE,  # the operator may fix it first
    Kind.REPLICATION_LAG: 2 * MINUTE,  # to choose a standby after a deploy, a failover or a move
    Kind.BACKUP_STALE: 30 * MINUTE,  # a device that was off makes up its run first
    Kind.BACKUP_FAILED: HOUR,  # a retry may succeed
    Kind.VOLUME_STALE: MINUTE,
    Kind.NO_COPY: 2 * MINUTE,
    Kind.NO_STANDBY: 2 * MINUTE,
    Kind.FIRST_SYNC: 10 * MINUTE,  # it transfers the whole volume
}
"""Seconds until a problem raises its alert. The kinds that are not listed raise it at once."""
NOTIFY_ONCE_KINDS = frozenset({Kind.VOLUME_TAIL, Kind.VOLUME_REPLACED})
ADVISORY_KINDS = NOTIFY_ONCE_KINDS | {
    Kind.REDUNDANCY_LOST,
    Kind.DEVICE_FLAPPED,
    Kind.JOIN_TOKEN_EXPIRED,
    Kind.NO_STANDBY,
}
OUTAGE_KINDS = frozenset(
    {
        Kind.WORKLOAD_DOWN,
        Kind.WORKLOAD_NOT_READY,
        Kind.WORKLOAD_STARTING,
        Kind.DEVICE_DEAD,
        Kind.DEVICE_OFFLINE,
    }
)


def detect(problems: Iterable[Problem], rows: FleetRows) -> list[DetectedProblem]:
    """Return one entry for each alert kind and subject. A site in maintenance starts no alert."""
    groups: dict[tuple[AlertKind, str], list[Problem]] = defaultdict(list)
    covered: set[str] = set()
    restarting: set[str] = set()
    for problem in problems:
        for alert in problem.kind.alerts:
            groups[alert, problem.subject.name].append(problem)
        if problem.kind.alert in {"workload-down", "job-failed", "job-missed"}:
            covered.update(row.slot for row in problem.replicas)
        elif problem.kind is Kind.REPLICA_FLAPPING and problem.needs_attention:
            restarting.add(problem.subject.slot)
    silenced = rows.ledger.quiet(rows.now).keys()
    detected = []
    for (kind, subject), group in groups.items():
        first = group[0]
        is_covered = first.subject.slot in covered and first.severity != "uncertain"
        if kind == "replica-unhealthy" and is_covered:
            continue  # the outage's alert inhibits it
        if first.kind is Kind.REPLICA_FAILING and first.subject.slot in restarting:
            continue
        certain = (each for each in group if each.severity != "uncertain" and each.can_start_alert)
        entry = DetectedProblem(
            kind=kind,
            subject=subject,
            site=first.subject.site,
            text=join_truncated(dict.fromkeys(each.summary for each in group), separator="; "),
            advice=first.advice,
            delay=_delay(first, rows),
            only_sustains=all(each.sites <= silenced for each in certain),
            is_site_closed=all(each.sites <= rows.closed_sites.keys() for each in group),
            began_at=first.began_at,
            ended_at=first.ended_at,
            rule=first.rule,
            is_site_offline=first.code == "site-offline",
            is_advisory=all(each.kind in ADVISORY_KINDS for each in group),
        )
        if first.kind.alert and all(each.kind.alert != kind for each in group):
            entry = structs.replace(entry, duplicate_of=first.kind.alert)
        if all(each.kind in NOTIFY_ONCE_KINDS for each in group):
            entry = structs.replace(
                entry,
                occurrence=f"{subject} {max(each.code for each in group)}",
                is_over=first.severity == "uncertain",
                only_sustains=first.sites <= silenced,
            )
        detected.append(_with_grace(entry, first, rows) if first.kind in OUTAGE_KINDS else entry)
    return detected


def _with_grace(entry: DetectedProblem, problem: Problem, rows: FleetRows) -> DetectedProblem:
    """Return ``entry`` with its grace period, in which no alert starts as the site may recover.

    The period comes from the recovery times of the replicas that ``problem`` affects. A workload is
    back as soon as any replica is, so it gets the longest time. A lost device gets the shortest,
    because one replica that fails to recover is enough for its alert.
    """
    if problem.severity == "uncertain":  # the site may come back from a power cut
        return structs.replace(entry, grace=recovery.TAKEOVER_TIME, starts_grace=True)
    times = [recovery.recovery_time(rows, row) for row in problem.replicas]
    return structs.replace(
        entry,
        grace=min(times) if entry.kind == "device-gone" else max(times),
        starts_grace=any(recovery.is_interrupted(rows, row) for row in problem.replicas),
    )


def _has_missed_opening(node: str, rows: FleetRows) -> bool:
    """Return whether a device's site opened a short time ago, and it has not been on since."""
    device = rows.devices[node]
    record = rows.ledger.newest(SiteRecord).get(device.site)
    earlier = rows.now - DELAYS[Kind.DEVICE_OFFLINE]
    closure = opening_hours.find_excuse(record.hours, earlier) if record else None
    return closure is not None and device.last_seen < closure.opens_at <= earlier


def _delay(problem: Problem, rows: FleetRows) -> float:
    delay = DELAYS.get(problem.kind, 0.0)
    if problem.kind is Kind.VOLUME_LEFT_BEHIND and problem.code == "replicated":
        return MINUTE  # a device that returns after a failover first has to set its data aside
    if problem.kind is Kind.DEVICE_OFFLINE and _has_missed_opening(problem.subject.node, rows):
        delay = 0.0  # it has already had the grace period of the opening
    if problem.kind is Kind.NO_STANDBY and problem.code == "first-sync":
        delay = DELAYS[Kind.FIRST_SYNC]
    if problem.kind is Kind.WORKLOAD_STARTING:
        return delay + max(deployments.total_start_period(rows, row) for row in problem.replicas)
    if problem.kind is Kind.UPGRADE_WAITING:
        workloads = (w for each in rows.ledger.deployments.values() for w in each.workloads)
        return delay + max((each.busy.at_most for each in workloads if each.busy), default=0.0)
    if problem.kind is Kind.REDUNDANCY_LOST:
        device = rows.devices[problem.subject.node]
        if device.sickness:
            return MINUTE  # for the original to choose another standby
        return DELAYS[Kind.DEVICE_REBOOTING] if REBOOTING_FEATURE in device.features else delay
    is_new = all(deployments.is_starting_first(row, rows.now) for row in problem.replicas)
    return DELAYS[Kind.WORKLOAD_STARTING] if problem.kind is Kind.JOB_MISSED and is_new else delay
