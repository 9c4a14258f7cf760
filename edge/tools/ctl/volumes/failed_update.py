"""Explains what a failed update means for a deployment's data, and how to go back."""

import math
from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence

from msgspec import Struct

from edge.api.deployments import RolloutRow
from edge.api.nodes import NodeRow, ReplicaRow
from edge.documents import Deployment
from edge.model import Workload, control_labels
from edge.model.conditions import is_stopped
from edge.model.replication import DataStatus
from edge.names import deployment_of, workload_of
from edge.placement import slot_kinds
from edge.placement.volumes import all_named_volumes, named_volumes, writable_mount_sources
from edge.runs import dependencies
from edge.status import leadership, replicated_data
from edge.status.replicated_data import DeviceData
from edge.tools.ctl.output import tables
from edge.tools.ctl.volumes import versions
from edge.tools.ctl.volumes.rows import FleetVolumes, PointRow
from edge.util.text_utils import join_truncated, pluralise
from edge.util.units import format_duration


class UpdatePoints(Struct, frozen=True, kw_only=True):
    """The restore points of one unit's last series of updates."""

    first: PointRow
    """The state before the first of the updates, which is the last one known to be good."""
    last: PointRow
    earlier: PointRow | None = None
    """The start of the series, if a healthy revision came between that and `first`."""


def data_writers(deployment: Deployment, nodes: Iterable[NodeRow]) -> set[str]:
    """Return the workloads that write to named or anonymous volumes."""
    stored = (volume for node in nodes for volume in node.volumes or ())
    anonymous = (each for each in stored if each.deployment == deployment.name and each.from_image)
    writers = {workload_of(each.slot) for each in anonymous}
    for workload in deployment.workloads:
        if named_volumes(workload).intersection(writable_mount_sources(workload)):
            writers.add(workload.name)
    return writers


def affected_writers(
    failed: Deployment,
    earlier: Sequence[Deployment],
    writers: set[str],
    rolled_back: Sequence[ReplicaRow],
) -> set[str]:
    """Return those ``writers`` (workloads with volumes) whose data a failed update may affect.

    ``earlier`` are the revisions from the rollback target up to the failed one, and ``rolled_back``
    the replicas that return to an earlier revision. A changed workload may have migrated the data
    of another, such as its database. So other workloads' data counts too, until the changed
    workloads are healthy again on their old revision. A changed job may have affected any data.
    """
    changed = _changed_workloads(failed, earlier)
    if not changed or any(each.run for each in changed):  # a job may connect to anything
        return writers
    names = {each.name for each in changed}
    own = [row for row in rolled_back if row.workload in names and row.state != "unknown"]
    if own and all(0 < row.revision < failed.version for row in own):
        is_working = all(row.healthy and not row.restarts for row in own)
        return writers & names if is_working else writers
    if any(each.run and each.run.is_once for each in failed.workloads):  # it has run again
        return writers
    needed = (dependencies.all_dependencies(failed.workloads_by_name, name) for name in names)
    return writers & names.union(*needed)


def _changed_workloads(failed: Deployment, earlier: Sequence[Deployment]) -> list[Workload]:
    plain = control_labels.without_counted_runs
    before = [list(map(plain, each.workloads)) for each in earlier]
    return [e for e in failed.workloads if any(plain(e) not in each for each in before)]


def has_spared_leaders(
    failed: Deployment, earlier: Sequence[Deployment], rolled_back: Sequence[ReplicaRow]
) -> bool:
    """Return whether a failed revision ran only on standbys of ``leader`` workloads.

    That is so if it changed no other workload, has no run-once job, and each site's leader has been
    running since before it was signed. ``earlier`` are the revisions to compare it with, and
    ``rolled_back`` the replicas that return to an earlier revision.
    """
    changed = _changed_workloads(failed, earlier)
    has_job = any(each.run and each.run.is_once for each in failed.workloads)
    if has_job or not all(each.leader for each in changed):
        return False
    names = {each.name for each in changed}
    groups = leadership.group_by_site(row for row in rolled_back if row.workload in names)
    return bool(groups) and all(_has_older_leader(each, failed) for each in groups)


def _has_older_leader(replicas: Sequence[ReplicaRow], failed: Deployment) -> bool:
    state = leadership.read_leadership(replicas)
    leading = (row for row in replicas if row.node == state.leader and row.healthy)
    is_online = all(row.state != "unknown" for row in replicas)
    return is_online and bool(state.in_sync) and any(e.since < failed.issued_at for e in leading)


def untouched_volumes(deployment: Deployment, affected: set[str]) -> frozenset[str]:
    """Return the named volumes that none of the ``affected`` workloads mounts."""
    mounted = all_named_volumes(each for each in deployment.workloads if each.name in affected)
    return all_named_volumes(deployment.workloads) - mounted


def at_reached_sites(rows: Iterable[ReplicaRow], rollout: RolloutRow) -> list[ReplicaRow]:
    """Return the replicas at the sites that a rollout has reached, or else all replicas."""
    reached = {
        unit.node
        for unit in rollout.units
        if unit.wave <= rollout.wave or unit.bad or unit.version == rollout.version
    }
    replicas = list(rows)
    sites = {row.site for row in replicas if row.node in reached}
    return [row for row in replicas if row.site in sites] or replicas


def untouched_sites(rows: Iterable[ReplicaRow], failed: Deployment) -> set[str]:
    """Return the sites at which all replicas have been healthy since before a revision was signed.

    Their unchanged replicas may have its number, and so restore points from before it.
    """
    placed = [row for row in rows if row.node]
    touched = {row.site for row in placed if not row.healthy or row.since >= failed.issued_at}
    return {row.site for row in placed} - touched if touched else set()


def reported_data(name: str, nodes: Iterable[NodeRow]) -> list[tuple[NodeRow, DataStatus]]:
    """Return what the online devices report about a deployment's originals and copies."""
    reported = ((node, data) for node in nodes if node.reporting for data in node.data or ())
    return [(node, data) for node, data in reported if name in map(deployment_of, data.slots)]


def expecting_points(nodes: Sequence[NodeRow]) -> list[NodeRow]:
    """Return the devices for which restore points can be expected.

    Restore points are made from a copy of the data. So the device needs a local copy, or another
    device at its site.
    """
    sizes = Counter(node.site for node in nodes)
    return [
        node
        for node in nodes
        if sizes[node.site] > 1 or any(each.has_local_copy for each in node.data or ())
    ]


def lag_warnings(deployment: Deployment, nodes: Iterable[NodeRow]) -> Iterator[str]:
    """Yield a warning for each original that could not sync just before this revision."""
    for node, data in reported_data(deployment.name, nodes):
        is_marked = data.role == "primary" and data.marked_revision == deployment.version
        if not is_marked or data.marked_lag == 0:
            continue
        cause = "could not sync" if data.copies or data.has_local_copy else "had no standby for"
        problem = f"{node.name} {cause} {join_truncated(data.volumes or data.slots)}"
        effect = "it has no restore point, or one of unknown age"
        if data.marked_lag is not None:
            effect = f"its restore point is from {format_duration(data.marked_lag)} earlier"
        yield f"warning: {problem} before revision {deployment.version}, so {effect}"


def first_sync_warnings(
    deployment: Deployment, nodes: Iterable[NodeRow], replicas: Iterable[ReplicaRow]
) -> Iterator[str]:
    """Yield one warning for all replicas whose data has no complete copy on another device."""
    devices = [
        DeviceData(name=e.name, site=e.site, is_reporting=True, report_age=0.0, data=e.data or ())
        for e in nodes
        if e.reporting
    ]
    units = replicated_data.find_expected_units(
        {deployment.name: deployment}, devices, replicas, {}
    )
    incomplete = {
        unit.slot
        for unit in units
        if not unit.has_local_copy and all(each.age is None for each in unit.copies)
    }
    if slots := join_truncated(sorted(incomplete)):
        problem = f"{slots} cannot fail over until the first sync is complete"
        yield f"warning: {problem}; see `edgectl volumes`"


def find_update_points(
    listing: FleetVolumes, deployment: Deployment, sites: Mapping[str, str]
) -> list[UpdatePoints]:
    """Return the points of each unit at each site; ``sites`` maps devices to their sites.

    A volume that an earlier revision has removed is left out.
    """
    independent = (each for each in deployment.workloads if not each.leader)
    per_device = all_named_volumes(filter(slot_kinds.is_per_device, independent))
    by_volume: dict[tuple[str, str], list[PointRow]] = {}
    for point in listing.restore_points:
        if point.deployment == deployment.name and point.before == "update":
            scope = point.node if point.volume in per_device else sites[point.node]
            by_volume.setdefault((scope, point.volume), []).append(point)
    mounted = all_named_volumes(deployment.workloads)
    units: list[list[PointRow]] = []
    for site, volume in sorted(by_volume, key=lambda key: (key[1] not in mounted, key)):
        points = by_volume[site, volume]
        series = max(points, key=lambda each: (each.revision, each.time)).series
        points = [each for each in points if each.series == series]
        ids = {each.id for each in points}
        if unit := next((unit for unit in units if any(each.id in ids for each in unit)), None):
            unit += points
        else:
            units.append(points)
    # The revision counts first: a standby that joined later has only data from after a failure.
    return [
        UpdatePoints(
            first=max(points, key=lambda each: (-each.revision, not each.dropped, each.time)),
            last=max(points, key=lambda each: (each.revision, not each.dropped, each.time)),
        )
        for points in units
        if any(e.volume in mounted or e.revision >= deployment.version for e in points)
    ]


def since_healthy_revision(
    points: UpdatePoints, rolled_back: Sequence[ReplicaRow], healthy_until: int
) -> UpdatePoints:
    """Choose the restore point to recommend when the last of several updates in a row has failed.

    By default, that is the point before the first update, and ``points`` is returned unchanged. The
    point before the last update is chosen instead if the data was still good then. That is known if
    the deployment was healthy when the last update began; ``healthy_until`` is then that update's
    revision, and otherwise 0. It is also known if the ``rolled_back`` replicas now run the revision
    before it without problems.
    """
    first = points.first
    last = points.last
    online = [row for row in rolled_back if row.state != "unknown"]
    is_working = bool(online) and all(
        row.healthy and not row.restarts and first.revision <= row.revision == last.revision - 1
        for row in online
    )
    was_working = first.revision < last.revision == healthy_until
    if last.dropped or not (is_working or was_working):
        return points
    return UpdatePoints(first=last, last=last, earlier=None if first.dropped else first)


def describe_points(points: UpdatePoints, revision: int, now: float) -> Iterator[str]:
    """Yield the command that undoes the writes since ``revision`` or its failed predecessors."""
    first = points.first
    last = points.last
    if first.dropped:
        yield f"the restore point of {first.name} {first.reason} was dropped: {first.dropped}"
    elif last.revision < revision:  # that update may have succeeded, days ago
        earlier = versions.describe_version(first, now)
        yield f"{first.name} has no restore point for revision {revision} yet, only {earlier}"
    else:
        state = f"the data from {first.reason} ({format_duration(now - first.time)} old)"
        yield f"only if the data is damaged, go back to {state}; this sets all later writes aside:"
        yield f"  {versions.promote_command(first)}"
    if last.revision != first.revision and not last.dropped:
        later = versions.describe_version(last, now)
        content = f"has later writes, but also what revision {first.revision} changed"
        yield f"{later} {content}; to use it instead, run `{versions.promote_command(last)}`"
    if older := points.earlier:
        version = versions.describe_version(older, now)
        yield f"if the damage is older, go back to {version}: `{versions.promote_command(older)}`"


def describe_other_volumes(listing: FleetVolumes, point: PointRow) -> Iterator[str]:
    """Yield a warning if a restore point has more volumes than the one that its command names."""
    others = {e.volume for e in listing.restore_points if e.id == point.id} - {point.volume}
    if others and not point.dropped:
        names = ", ".join(f"{point.deployment}/{each}" for each in sorted(others))
        yield f"going back also takes back {names}, and sets aside what was written there since"


def replaced_since(listing: FleetVolumes, deployment: Deployment) -> list[str]:
    """Return the IDs of the volume versions that were set aside after a revision was signed.

    A tail (the writes lost in an automatic failover) does not count, because the failover continues
    with the same data.
    """
    own = (e for e in listing.volumes if e.deployment == deployment.name and e.divergence != "tail")
    return sorted({row.id for row in own if (row.set_aside_at or 0.0) > deployment.issued_at})


def rolled_back_services(replicas: Iterable[ReplicaRow], revision: int) -> list[ReplicaRow]:
    """Return the services' replicas that run, or are going to run, an earlier revision."""
    services = (row for row in replicas if row.wanted and row.job is None)
    return [row for row in services if row.wanted < revision or 0 < row.revision < revision]


def detection_times(
    rows: Iterable[ReplicaRow], changed_at: float, revisions: Iterable[Deployment]
) -> dict[str, float]:
    """Map each replica that has been healthy since before ``changed_at`` to a time in seconds.

    That is how long its health check needs to notice damage; infinity if it has no check.
    """
    checks = {(e.version, w.name): w.health for e in revisions for w in e.workloads}
    times = {}
    for row in rows:
        if row.healthy and row.since < changed_at:
            check = checks.get((row.revision, row.workload))
            times[row.slot] = (
                check.fail_after * max(check.every, check.timeout) + check.timeout
                if check
                else math.inf
            )
    return times


def describe_health(
    rows: Sequence[ReplicaRow], earlier: Iterable[ReplicaRow], unchecked: Collection[str]
) -> str:
    """Return whether the previous revision works, from two samples of its replicas.

    One sample is not enough, because a replica in a crash loop is healthy between its crashes.
    ``unchecked`` are the replicas whose health is from before the failure.
    """
    if not rows:
        return "the previous revision is not running"
    online = [row for row in rows if row.state != "unknown"]
    offline = join_truncated(sorted({row.node for row in rows if row.state == "unknown"}))
    if not online:
        return f"the state of the previous revision on {offline} is unknown"
    health = _describe_online_health(online, earlier, unchecked)
    return f"{health}; its state on {offline} is unknown" if offline else health


def _describe_online_health(
    rows: Sequence[ReplicaRow], earlier: Iterable[ReplicaRow], unchecked: Collection[str]
) -> str:
    revisions = {min(row.wanted, row.revision or row.wanted) for row in rows}
    revision = max(revisions)
    subject = f"revision {revision}" if len(revisions) == 1 else "each site's previous revision"
    steady = {(row.slot, row.node, row.since) for row in earlier if row.healthy}
    if down := [e for e in rows if not e.healthy or e.revision > revision or is_stopped(e)]:
        states = (
            f"{e.replica} on {e.node}: {e.reason or tables.format_replica_state(e)}" for e in down
        )
        return f"{subject} is not healthy: {join_truncated(states, separator='; ')}"
    if restarts := sum(row.restarts for row in rows):
        return f"{subject} is up at the moment, after {pluralise(restarts, 'restart')}"
    if any((row.slot, row.node, row.since) not in steady for row in rows):
        return f"{subject} has only just started, and may still fail"
    if names := join_truncated(sorted({e.workload for e in rows if e.slot in unchecked})):
        state = f"no health check has confirmed since the failure that {names} still works"
        return f"{subject} is running, but {state}; test it yourself"
    return f"{subject} is healthy"
