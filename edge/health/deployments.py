"""Deployments that are not what was signed, and workloads without a healthy replica."""

from collections import defaultdict
from collections.abc import Iterator, Sequence

from edge.api.nodes import ReplicaRow
from edge.documents import Deployment
from edge.health import disks, jobs, leaders, recovery, replicas
from edge.health.problems import Kind, Problem, Subject, deployment_subject
from edge.health.rows import FleetRows
from edge.model import conditions
from edge.placement.volumes import named_volumes
from edge.status import leadership
from edge.status.rollout_status import REPAIR_ADVICE, ROLLBACK_PHASES
from edge.util.text_utils import join_truncated, pluralise

FIRST_START_MAX = 30.0
"""Seconds that a new deployment may take to start after its pull."""
FIRST_DEPLOY_MAX = 600.0
"""Seconds in which the workloads of a new deployment may still be waiting for each other."""


def is_stopped(deployment: Deployment) -> bool:
    return not any(each.replicas or each.every or each.scale for each in deployment.workloads)


def check_states(rows: FleetRows) -> Iterator[Problem]:
    verified = rows.ledger.deployments
    revisions = {name: each.version for name, each in verified.items()}
    claimed = revisions if rows.hub_revisions is None else rows.hub_revisions
    by_deployment = defaultdict(list)
    for row in rows.replicas:
        by_deployment[row.deployment].append(row)
    for name in sorted({*revisions, *claimed}):
        subject = deployment_subject(name)
        own = by_deployment[name]
        advice = f"edgectl ps {name}"
        if revisions.get(name) != claimed.get(name):
            summary = f"the hub's revision of {name} is not the newest verified one"
            advice = "see the warnings about documents, or deploy it again"
            yield Problem(Kind.REVISION_UNVERIFIED, subject, "warning", summary, advice)
        elif own and is_stopped(verified[name]):
            # A stuck rollout or an offline device can keep a replica running indefinitely.
            nodes = join_truncated(sorted({row.node for row in own if row.node}))
            place = f" on {nodes}" if nodes else ""
            summary = f"{name} is stopped, but has {pluralise(len(own), 'replica')} left{place}"
            if not all(rows.is_closed(row.node) for row in own):
                yield Problem(Kind.DEPLOYMENT_STOPPING, subject, "warning", summary, advice)
        elif any(e.replicas for e in verified[name].workloads) and not any(e.wanted for e in own):
            summary = f"the hub has scheduled no replica of {name}"
            yield Problem(Kind.NO_REPLICAS, subject, "warning", summary, advice)


def check_site_stops(rows: FleetRows) -> Iterator[Problem]:
    """Yield a problem for each stop order that an online device has not applied."""
    for name in rows.ledger.stops:
        online = (e for e in rows.replicas if e.deployment == name and e.state != "unknown")
        covered = (each for each in online if each.node and rows.has_site_stop(each))
        if unaware := [each for each in covered if not conditions.is_stopped(each)]:
            replicas = join_truncated(f"{each.replica} on {each.node}" for each in unaware)
            summary = f"{name} is stopped, but the stop has not reached {replicas}"
            advice = f"edgectl ps {name}; upgrade a device that is too old for the stop"
            subject = deployment_subject(name)
            yield Problem(Kind.DEPLOYMENT_STOPPING, subject, "warning", summary, advice)


def check_outages(rows: FleetRows) -> Iterator[Problem]:
    """Yield an outage for each site without a healthy replica, as callers stay in their site."""
    yield from _unmatched_workloads(rows)
    for workload in rows.workloads:
        if workload.is_job and not (workload.run and workload.run.is_function):
            continue
        by_site = defaultdict(list)
        for row in workload.replicas:
            if row.site:
                by_site[row.site].append(row)
        spec = workload.spec
        is_fleet_wide = spec is not None and spec.reach == "fleet" and not spec.leader
        groups: dict[str, Sequence[ReplicaRow]] = {"": workload.replicas}
        if len(by_site) > 1 and not is_fleet_wide:
            groups = {f" at {site}": group for site, group in sorted(by_site.items())}
        for at_site, group in groups.items():
            outages = list(_outage(rows, group, at_site))
            yield from outages
            if spec and spec.leader and not outages:
                yield from _missing_leader(rows, group, at_site)
            elif not outages:
                yield from _full_primaries(rows, group, at_site)


def _unmatched_workloads(rows: FleetRows) -> Iterator[Problem]:
    """Yield per-device and per-site workloads that match no device, and so have no replicas."""
    for name, unplaced in rows.unplaced.items():
        for row in unplaced:
            if not row.slot:
                subject = Subject(f"{name}/{row.workload}", deployment=name, workload=row.workload)
                summary = f"{subject.name} has no replica: {row.problem}"
                advice = f"edgectl describe deployment {name}"
                yield Problem(Kind.NO_MATCHING_DEVICE, subject, "error", summary, advice)


def _outage(rows: FleetRows, group: Sequence[ReplicaRow], at_site: str) -> Iterator[Problem]:
    wanted = tuple(row for row in group if row.wanted and not rows.has_site_stop(row))
    if not wanted or any(_is_available(rows, row) for row in group):
        return
    if all(replicas.awaits_delayed_update(rows, row) for row in wanted):
        return
    first = wanted[0]
    name = first.full_workload_name
    place = f" on {first.node}" if first.node else ""
    cause = f"{first.replica}{place} is {first.state}"
    if reason := "it keeps restarting" if first.healthy else first.reason:
        cause += f": {reason}"
    site = first.site if all(row.site == first.site for row in wanted) else ""
    is_new = all(
        is_starting_first(e, rows.now) or _awaits_first_start(rows, e) or _starts_slowly(rows, e)
        for e in wanted
    )
    may_run = any(rows.may_be_running(e) and not recovery.is_original_lost(rows, e) for e in wanted)
    yield Problem(
        Kind.WORKLOAD_STARTING if is_new else Kind.WORKLOAD_DOWN,
        Subject(name + at_site, site=site, deployment=first.deployment, workload=first.workload),
        "uncertain" if may_run else "error",
        f"{name} has no healthy replica{at_site}: {cause}",
        _outage_advice(rows, first),
        replicas=wanted,
    )


def _missing_leader(
    rows: FleetRows, group: Sequence[ReplicaRow], at_site: str
) -> Iterator[Problem]:
    """Yield a problem if a workload with ``leader`` has no leader that can serve at one site.

    ``group`` has the workload's replicas at that site, and ``at_site`` is appended to its name in
    the message. A workload that has never had a ready leader there is reported as starting.
    """
    wanted = [row for row in group if leaders.is_meant_to_run(rows, row)]
    if not wanted or (state := leadership.read_leadership(wanted)).is_ready:
        return
    first = wanted[0]
    is_new = leadership.is_first_start(wanted)
    name = state.workload + at_site
    yield Problem(
        Kind.WORKLOAD_STARTING if is_new else Kind.WORKLOAD_NOT_READY,
        Subject(name, site=state.site, deployment=first.deployment, workload=first.workload),
        "error",
        f"{name}: {state.summary}",
        leaders.outage_advice(rows, state, wanted),
        replicas=tuple(wanted),
    )


def _full_primaries(
    rows: FleetRows, group: Sequence[ReplicaRow], at_site: str
) -> Iterator[Problem]:
    """Yield a problem for each replica with ``replicate`` whose writes fail on a full disk."""
    for row in group:
        if row.wanted and conditions.find(row, conditions.NOT_READY, conditions.FULL_DISK):
            name = row.full_workload_name + at_site
            advice = disks.free_space_advice(row.node)
            if any(each.name != row.node for each in rows.connected_devices(row.site)):
                advice += f", or run `edgectl move {row.slot} --to NODE`"
            yield Problem(
                Kind.WORKLOAD_NOT_READY,
                Subject(name, site=row.site, deployment=row.deployment, workload=row.workload),
                "error",
                f"{name} cannot write: the disk of {row.node} is full",
                advice,
                replicas=(row,),
            )


def _outage_advice(rows: FleetRows, row: ReplicaRow) -> str:
    if advice := recovery.data_wait_advice(rows, row):
        return advice
    if conditions.find(row, conditions.HOLD, conditions.SWITCH_HOLD):
        return f"if this lasts, {REPAIR_ADVICE}"
    name = row.deployment
    is_rolled_back = any(e.name == name and e.phase in ROLLBACK_PHASES for e in rows.rollouts)
    has_other_cause = row.state == "unknown" or conditions.find(row, conditions.ROTATION)
    workloads = rows.ledger.deployments[name].workloads
    if is_rolled_back and not has_other_cause and any(map(named_volumes, workloads)):
        return (
            f"check `edgectl logs {name}`; only if the revision that was rolled back has damaged"
            f" the data, restore it as `edgectl rollout status {name}` shows"
        )
    return f"edgectl ps {name}"


def _is_available(rows: FleetRows, row: ReplicaRow) -> bool:
    """Return whether a replica accepts work.

    A function does so even after a failed run. A service that has just restarted does not,
    because a crash loop is briefly up.
    """
    if row.old_running:
        return True
    if row.job:
        return row.healthy or row.state == "failed" or jobs.is_starting_run(row, rows.now)
    return row.healthy and replicas.restart_key(row.slot, row.node) not in rows.just_restarted


def _awaits_first_start(rows: FleetRows, row: ReplicaRow) -> bool:
    """Return whether a new deployment's replica waits for dependencies that have not failed."""
    if not (row.revision == row.term == 1 and conditions.find(row, conditions.HOLD, "needs")):
        return False
    needed = [each for group in recovery.needed_replicas(rows, row) for each in group]
    if any(each.state in conditions.FAILING_STATES for each in needed):
        return False
    age = rows.now - rows.ledger.deployments[row.deployment].issued_at
    return abs(age) < FIRST_DEPLOY_MAX or any(is_starting_first(e, rows.now) for e in needed)


def _starts_slowly(rows: FleetRows, row: ReplicaRow) -> bool:
    """Return whether a replica is down only because it or a dependency is in ``start_period``."""
    is_pending = row.state == "starting" or conditions.find(row, conditions.HOLD, "needs")
    if row.restarts or not is_pending:
        return False
    for replica, period in _start_periods(rows, row):
        # A dependency that has just become healthy leaves the replica the usual time to start.
        limit = FIRST_START_MAX + (0.0 if replica.healthy else period)
        is_up = replica.healthy or replica.state == "starting"
        if is_up and not replica.restarts and rows.now - replica.since <= limit:
            return True
    return False


def total_start_period(rows: FleetRows, row: ReplicaRow) -> float:
    """Return the seconds that a replica and its dependencies may take to start in turn."""
    periods = {each.full_workload_name: period for each, period in _start_periods(rows, row)}
    return sum(periods.values())


def _start_periods(rows: FleetRows, row: ReplicaRow) -> Iterator[tuple[ReplicaRow, float]]:
    needed = (each for group in recovery.needed_replicas(rows, row) for each in group)
    for replica in (row, *needed):
        spec = rows.ledger.deployments[replica.deployment].workloads_by_name.get(replica.workload)
        if spec and spec.health and spec.health.start_period:
            yield replica, spec.health.start_period


def is_starting_first(row: ReplicaRow, now: float) -> bool:
    """Return whether a new deployment's replica pulls its image, or has only just got it."""
    is_fresh = not row.restarts and now - row.since <= FIRST_START_MAX
    is_starting = row.state == "pulling" or (row.state == "starting" and is_fresh)
    return is_starting and row.revision == row.term == 1
