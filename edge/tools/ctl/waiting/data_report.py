"""Collects the health and the restore points that are reported after a failed update."""

from collections.abc import Iterator, Sequence
from functools import partial

from msgspec import Struct
from msgspec.structs import replace

from edge.api.nodes import NodeRow, ReplicaRow
from edge.documents import Deployment
from edge.errors import EdgeError
from edge.model import Workload, control_labels
from edge.placement import slot_kinds
from edge.runs import dependencies
from edge.status import rollout_status
from edge.tools.ctl.fleet.fleet import Fleet
from edge.tools.ctl.remote import fanout, volumes
from edge.tools.ctl.rollout import current_revision, old_revisions
from edge.tools.ctl.volumes import failed_update
from edge.tools.ctl.volumes.failed_update import UpdatePoints
from edge.tools.ctl.volumes.rows import FleetVolumes
from edge.tools.ctl.waiting import loop
from edge.tools.ctl.waiting.operation import BestEffort
from edge.tools.ctl.waiting.stability import SETTLE_AFTER_RESTART_SECONDS
from edge.util.text_utils import join_truncated

POLL_INTERVAL = 2.0
POINT_TIMEOUT = 20.0
"""Seconds to wait for a restore point, which a standby takes at the first sync after an update."""
HEALTH_TIMEOUT = 60.0
"""The most seconds to wait for the health checks of the previous revision."""
MANUAL_ADVICE = (
    "an operator can list restore points with `edgectl volumes`, and go back to one with"
    " `promote --from`, which sets all later writes aside"
)


class _Failure(Struct, frozen=True, kw_only=True):
    """A failed update that may have changed data."""

    deployment: Deployment
    untouched: frozenset[str]
    """The volumes that the revision cannot have changed."""
    rolled_back: Sequence[ReplicaRow]
    was_healthy: bool


def describe_failure(
    fleet: Fleet, deployment: Deployment, *, may_wait: bool, was_healthy: bool = False
) -> Iterator[str]:
    """Yield nothing for a deployment without volumes. No error here hides that of the update."""
    try:
        nodes = [each for each in fleet.hub.nodes() if each.state != "revoked"]
    except EdgeError:
        nodes = []
    if not (writers := failed_update.data_writers(deployment, nodes)):
        return
    earlier = _fetch_replaced_revisions(fleet, deployment)
    try:
        rolled_back, health = _check_health(fleet, deployment, earlier, may_wait=may_wait)
    except EdgeError as error:
        rolled_back = []
        health = f"cannot check the previous revision: {error}"
    affected = writers
    if earlier:
        affected = failed_update.affected_writers(deployment, earlier, writers, rolled_back)
        is_spared = failed_update.has_spared_leaders(deployment, earlier, rolled_back)
        if is_spared and not _may_have_elected(fleet, deployment):
            yield f"note: only standbys ran revision {deployment.version}, so no restore is needed"
            yield f"  {health}"
            return
    if not affected:
        jobs = join_truncated(rollout_status.due_jobs(deployment))
        repeated = f", but may have run job {jobs} again" if jobs else ""
        yield (
            f"note: revision {deployment.version} changed no workload that writes to a volume"
            f"{repeated}; data was not rolled back, and `edgectl volumes` lists any restore points"
        )
        yield f"  {health}"
        return
    yield (
        f"warning: the data of {deployment.name} was not rolled back automatically;"
        f" revision {deployment.version} may have changed it"
    )
    yield f"  {health}"
    failure = _Failure(
        deployment=deployment,
        untouched=failed_update.untouched_volumes(deployment, affected),
        rolled_back=rolled_back,
        was_healthy=was_healthy,
    )
    try:
        for line in _describe_recovery(fleet, failure, nodes, may_wait=may_wait):
            yield f"  {line}"
    except EdgeError as error:
        yield f"  cannot look for restore points: {error}; {MANUAL_ADVICE}"


def _may_have_elected(fleet: Fleet, deployment: Deployment) -> bool:
    """Return whether any leader of a deployment was elected since this revision was signed.

    If so, a standby that ran the revision may have written data as the leader. Returns True if the
    hub's events cannot be read.
    """
    since = str(int(deployment.issued_at))
    about = {"deployment": deployment.name, "kind": "elected", "since": since}
    try:
        return bool(fleet.hub.events(about=about).events)
    except EdgeError:
        return True


def _fetch_replaced_revisions(fleet: Fleet, deployment: Deployment) -> list[Deployment]:
    """Return the revisions from the rollback target up to, but not including, this one.

    Without a rollback target, return only the previous revision. Return [] on errors.
    """
    numbers = range(deployment.fallback or deployment.version - 1, deployment.version)
    try:
        history = fleet.hub.revisions(deployment.name)
        return [old_revisions.fetch_revision(fleet, deployment, each, history) for each in numbers]
    except EdgeError:
        return []


def _check_health(
    fleet: Fleet, deployment: Deployment, revisions: Sequence[Deployment], *, may_wait: bool
) -> tuple[list[ReplicaRow], str]:
    """Check whether the previous revision works again after a failed update.

    Returns the service replicas that are rolled back at the sites which the update reached, and a
    sentence about their health. With ``may_wait``, this waits until their health checks would have
    noticed a crash loop, or data that the update has damaged. ``revisions`` are the previous ones.
    """
    rollout = fleet.hub.get_rollout_with_encrypted_logs(deployment.name)

    def fetch_reached() -> Sequence[ReplicaRow]:
        replicas = fleet.hub.replicas(deployment.name)
        if rollout and rollout.version == deployment.version:
            return failed_update.at_reached_sites(replicas, rollout)
        return replicas

    def fetch_services() -> list[ReplicaRow]:
        return failed_update.rolled_back_services(fetch_reached(), deployment.version)

    reached = fetch_reached()
    rows = earlier = failed_update.rolled_back_services(reached, deployment.version)
    jobs = dependencies.run_once_jobs(deployment.workloads)
    updated = (row for row in reached if row.job is None or row.workload in jobs)
    changed_at = max([deployment.issued_at, *(row.since for row in updated)])
    needed = failed_update.detection_times(rows, changed_at, revisions)
    checked_for = fleet.now() - changed_at
    if rows and may_wait:
        affordable = (each for each in needed.values() if each <= HEALTH_TIMEOUT)
        checked_for = max([SETTLE_AFTER_RESTART_SECONDS, *affordable])
        if checked_for > SETTLE_AFTER_RESTART_SECONDS:
            fleet.ui.print_message(f"checking the previous revision for {checked_for:.0f} s")
        failure: BestEffort[list[ReplicaRow]] = BestEffort(
            name="the health checks",
            is_reached=lambda now: any(e.slot in needed and not e.healthy for e in now),
            limit=checked_for,
            min_interval=POLL_INTERVAL,
        )
        rows = loop.wait(failure, loop.periodic(fetch_services, can_retry=False))
    unchecked = {slot for slot, seconds in needed.items() if seconds > checked_for}
    health = failed_update.describe_health(rows, earlier, unchecked)
    staying = {e.node for e in reached if e.job is None and e.wanted == deployment.version}
    if rows and (names := join_truncated(sorted(staying - {""}))):
        health += f"; revision {deployment.version} is not rolled back on {names}"
    return rows, health


def _describe_recovery(
    fleet: Fleet, failure: _Failure, nodes: Sequence[NodeRow], *, may_wait: bool
) -> Iterator[str]:
    deployment = failure.deployment
    is_replicated = any(each.replication for each in deployment.workloads)
    if not is_replicated and not failed_update.reported_data(deployment.name, nodes):
        advice = "`edgectl volumes restore --replace` goes back to a backup"
        yield f"restore points need `backup` or `replicate`; {advice}, and sets later writes aside"
        return
    yield from failed_update.lag_warnings(deployment, nodes)
    if fleet.restricted_key or not fleet.is_key_unlocked:
        yield MANUAL_ADVICE
        return
    listing, units = _find_points(fleet, failure, nodes, POINT_TIMEOUT if may_wait else 0.0)
    for node, why in listing.unheard.items():
        yield f"the restore points of {node} are unknown: {why}"
    if replaced := failed_update.replaced_since(listing, deployment):
        cause = f"a promotion or failover has since set version {join_truncated(replaced)} aside"
        yield f"{cause}, so you may have gone back already; see `edgectl volumes`"
    if not units:
        yield "found no restore point on the online devices; `edgectl volumes` lists all versions"
    was_healthy = failure.was_healthy or _began_healthy(fleet, deployment)
    healthy_until = deployment.version if was_healthy else 0
    rolled_back = failure.rolled_back
    units = [failed_update.since_healthy_revision(e, rolled_back, healthy_until) for e in units]
    usable = [
        e.first for e in units if e.last.revision >= deployment.version and not e.first.dropped
    ]
    if usable and (advice := undo_advice(fleet, deployment, min(e.revision for e in usable))):
        risk = "the deployed revision would run on the restored data, and migrate it again"
        yield f"{risk}; {advice}"
    for points in units:
        yield from failed_update.describe_points(points, deployment.version, fleet.now())
        yield from failed_update.describe_other_volumes(listing, points.first)


def _began_healthy(fleet: Fleet, deployment: Deployment) -> bool:
    """Return whether all online replicas were working when this revision's rollout began."""
    rollout = fleet.hub.get_rollout_with_encrypted_logs(deployment.name)
    return rollout is not None and rollout.version == deployment.version and rollout.began_healthy


def _find_points(
    fleet: Fleet, failure: _Failure, nodes: Sequence[NodeRow], timeout: float
) -> tuple[FleetVolumes, list[UpdatePoints]]:
    """Query the sites that the update has reached, first the devices that report its data."""
    deployment = failure.deployment
    reported = failed_update.reported_data(deployment.name, nodes)
    marked = [(node, data) for node, data in reported if data.marked_revision == deployment.version]
    sites = {node.site for node, _ in marked or reported}
    untouched = failed_update.untouched_sites(fleet.hub.replicas(deployment.name), deployment)
    sites = sites - untouched or sites
    holders = {node.name: node for node, _ in reported if node.site in sites}
    names = sorted(holders, key=lambda name: holders[name].site)
    skipped = {}
    if more := names[fanout.DEVICES_MAX :]:
        skipped[join_truncated(more)] = "too many devices; see `edgectl volumes`"
    if not names:
        return FleetVolumes(volumes=(), unheard={}), []
    expected = sum(
        any(copy.node in names for copy in data.copies)
        or (node.name in names and data.has_local_copy)
        for node, data in marked
    )
    # A former standby, such as a drained one, keeps its restore points but reports no data.
    names += [e.name for e in nodes if e.reporting and e.site in sites and e.name not in holders]
    site_by_node = {each.name: each.site for each in nodes}

    def has_all_points(listing: FleetVolumes) -> bool:
        units = failed_update.find_update_points(listing, deployment, site_by_node)
        return sum(each.last.revision >= deployment.version for each in units) >= expected

    fetch = partial(volumes.list_volumes, fleet, names[: fanout.DEVICES_MAX], has_sizes=False)
    points = BestEffort(
        name="a restore point", is_reached=has_all_points, limit=timeout, min_interval=POLL_INTERVAL
    )
    listing = loop.wait(points, loop.periodic(fetch, can_retry=False))
    wanted = (each for each in listing.restore_points if each.volume not in failure.untouched)
    affected = replace(listing, restore_points=tuple(wanted))
    units = failed_update.find_update_points(affected, deployment, site_by_node)
    return replace(listing, unheard={**listing.unheard, **skipped}), units


def undo_advice(fleet: Fleet, deployment: Deployment, first_failed: int) -> str:
    """Return the command to run before restoring data, so that no failed revision runs on it.

    The failed revisions are those from number ``first_failed`` on. The advice is to undo, abort or
    stop the deployment. Returns "" if none of them is in effect.
    """
    current = current_revision.fetch_current(fleet, deployment)
    if current.effective.version < first_failed:
        return ""
    stop = f"first run `edgectl stop {deployment.name}`"
    good = _last_working_revision(fleet, deployment, first_failed)
    if good is None:
        return stop
    if _content(good) == _content(current.effective):
        return ""
    command = f"edgectl rollout undo {deployment.name} --to {good.version}"
    if _content(good) == _content(deployment):  # that undo has been tried, and was rolled back
        return f"{stop}, and after the promotion `{command}`"
    if not current.is_done and deployment.fallback == good.version:
        command = f"edgectl rollout abort {deployment.name}"
    return f"first run `{command}`, even if that fails on the present data"


def _last_working_revision(fleet: Fleet, newest: Deployment, failed: int) -> Deployment | None:
    """Return the last revision before number ``failed`` that is believed to have worked, or None.

    Stopped and rolled-back revisions are skipped, and so are those that never passed. For example,
    if revision 5 has the rollback target 3, then revision 4 never passed.
    """
    rows = fleet.hub.revisions(newest.name)
    rolled_back = {row.version for row in rows if row.is_rolled_back}
    active = {each.name for each in newest.workloads if slot_kinds.is_active(each)}
    at_most = failed - 1
    for revision in old_revisions.fetch_history(fleet, newest.name, rows):
        is_stopped = not any(map(slot_kinds.is_active, revision.workloads)) or any(
            e.name in active and e.volumes and not slot_kinds.is_active(e)
            for e in revision.workloads
        )
        if revision.version <= at_most and not (is_stopped or revision.version in rolled_back):
            return revision
        if revision.fallback and revision.version <= failed:
            at_most = min(at_most, revision.fallback)
    return None


def _content(revision: Deployment) -> list[Workload]:
    workloads = map(control_labels.without_counted_runs, revision.workloads)
    return list(map(control_labels.without_move_requests, workloads))
