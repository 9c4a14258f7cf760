"""Rewrites the fleet's problems for viewers who may see only one site.

A summary can quote a device, or name the other end of a move, so no filter makes it safe. Each
problem is therefore described again from its kind and its subject. Only sensor problems have
details, which come from the site's own part of a series.
"""

import re
from collections.abc import Collection, Iterable, Iterator, Mapping

from msgspec import Struct, field
from msgspec.structs import replace

from edge import names
from edge.api.alerts import AlertKind
from edge.api.nodes import ReplicaRow
from edge.health import FleetRows, Problem, sensors
from edge.health.rows import SeriesExcursion, SilentSensor
from edge.telemetry.series import SeriesKey
from edge.trust import Ledger
from hub.alerts.detection import NOTIFY_ONCE_KINDS
from hub.alerts.lifecycle import SENSOR_KINDS
from hub.readings import site_history
from hub.readings.records import StoredSeries

SUMMARIES: Mapping[AlertKind, str] = {
    "device-gone": "is down or unreachable",
    "address-conflict": "has a conflict over its floating address",
    "address-down": "has no device that holds its floating address",
    "voter-lost": "lacks a voter",
    "redundancy-lost": "is down or sick, so the site has less redundancy",
    "work-unplaced": "has a replica that cannot be scheduled",
    "data-left-behind": "has data that was left behind or has diverged",
    "replication-lag": "lacks a recent copy of its data",
    "data-lost": "has lost data",
    "backup-stale": "lacks a recent backup",
    "backup-failed": "has a problem with its backups",
    "volume-vanished": "has a volume that lost all of its files",
    "disk-filling": "is low on disk space",
    "flapping": "has restarted or reconnected repeatedly",
    "certificate-ending": "has a certificate that needs renewal",
    "device-sick": "is online, but cannot do its work",
    "device-cloned": "has a key that another machine uses too",
    "device-degraded": "reports a fault",
    "clock-wrong": "has a wrong clock",
    "secret-unsealed": "lacks a secret on a device",
    "rollout-failed": "has failed after an update",
    "workload-down": "has no healthy replica",
    "replica-unhealthy": "is not healthy",
    "job-failed": "failed in its last run",
    "job-missed": "missed a scheduled run",
    "log-forwarding-failed": "cannot forward all log lines",
    "metrics-dropped": "has dropped readings",
    "metrics-delayed": "has readings that are held up",
    "upgrade-failed": "rolled back an upgrade",
    "upgrade-stuck": "is stuck in an upgrade",
}
"""What follows the subject's name. A kind that is not listed is described by its own name."""
_SITE_SUFFIX = re.compile(r"~([a-z0-9-]+)")


class SiteProblems(Struct):
    """One site's problems and sensor excursions, from which its alerts are built."""

    problems: list[Problem] = field(default_factory=list)
    excursions: list[SeriesExcursion] = field(default_factory=list)


def split_by_site(
    problems: Iterable[Problem],
    rows: FleetRows,
    series: Mapping[SeriesKey, StoredSeries],
    sites: Collection[str],
) -> dict[str, SiteProblems]:
    """Return the problems of each of ``sites``. Those that belong to no site are left out."""
    own_rows = replace(
        rows,
        excursions=[*filter(None, (_own_part(e, series.get(e.key)) for e in rows.excursions))],
        silent_sensors=[each for each in rows.silent_sensors if _is_own_sensor(each, series)],
    )
    result = {site: SiteProblems() for site in sorted(sites)}
    sensor_problems = (*sensors.check_limits(own_rows), *sensors.check_silence(own_rows))
    for problem in (*_restate_all(problems, rows), *sensor_problems):
        if problem.subject.site in result:
            result[problem.subject.site].problems.append(problem)
    for row in own_rows.excursions:
        if row.site in result:
            result[row.site].excursions.append(row)
    return result


def replica_site(row: ReplicaRow, ledger: Ledger) -> str:
    """Return a replica's site; "" if the replica is a leftover from its device's former site."""
    named = names.site_and_number(row.slot)[0]
    site = row.site or named
    deployment = ledger.deployments.get(row.deployment)
    workload = deployment.workloads_by_name.get(row.workload) if deployment else None
    is_allowed = workload is None or names.matches_site(workload.sites, site)
    return site if row.wanted and is_allowed and named in {"", site} else ""


def _restate_all(problems: Iterable[Problem], rows: FleetRows) -> Iterator[Problem]:
    deployed = {(replica_site(row, rows.ledger), row.deployment) for row in rows.replicas}
    for problem in problems:
        alert = problem.kind.alert
        if alert is None or alert in SENSOR_KINDS:
            continue
        subject = problem.subject
        # A device that has moved may still report the replicas and volumes of its former site.
        named = _SITE_SUFFIX.findall(f"{subject.name} {subject.slot}")
        sites = {subject.site, *problem.sites, *named} - {""}
        if len(sites) != 1:
            continue
        (site,) = sites
        if subject.deployment and (site, subject.deployment) not in deployed:
            continue
        name = _name_subject(problem, site, rows.ledger)
        # The volumes of a deployment share one subject here, but each must raise the alert.
        is_once = problem.kind in NOTIFY_ONCE_KINDS
        yield replace(
            problem,
            code=f"{subject.name} {problem.code}" if is_once else problem.code,
            subject=replace(subject, name=name, site=site),
            summary=f"{name} {SUMMARIES.get(alert, f'has an alert: {alert}')}",
            advice="",
        )


def _name_subject(problem: Problem, site: str, ledger: Ledger) -> str:
    subject = problem.subject
    is_here = ledger.site_of(ledger.names.get(subject.node, "")) == site
    node = subject.node if is_here else ""
    if not subject.deployment:
        return node or f"site {site}"
    name = "/".join(filter(None, (subject.deployment, subject.workload)))
    return f"{name} on {node}" if node else name


def _own_part(row: SeriesExcursion, series: StoredSeries | None) -> SeriesExcursion | None:
    """Return a period beyond a sensor's limit, cut to the time since the series came to its site.

    A site must not see what the series measured at another site. Return None if the period began at
    another site and is over, or if the site may not see the series at all.
    """
    since = site_history.readable_since(series, row.site)
    excursion = row.excursion
    if series is None or since is None:
        return None
    if excursion.alert_began_at >= since:
        return row
    if excursion.ended_at:
        return None
    peak = series.newest.low if excursion.limit.side == "below" else series.newest.high
    own = replace(excursion, began_at=since, repeated_at=0.0, reopened_at=0.0, peak=peak)
    return replace(row, excursion=own)


def _is_own_sensor(sensor: SilentSensor, series: Mapping[SeriesKey, StoredSeries]) -> bool:
    if sensor.key in series:
        return site_history.readable_since(series[sensor.key], sensor.site) is not None
    return names.site_and_number(sensor.key.source)[0] in {"", sensor.site}
