"""One summary per job: its state on each device, its next run and its last run.

An idle job always counts as healthy, so a job's status badge shows the state of its current or last
run instead.
"""

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence

from msgspec import Struct

from edge.api.nodes import JobRow
from edge.documents import Deployment
from edge.model import Run
from edge.runs import dependencies
from edge.runs.dependencies import Dependency
from hub.dashboard.model.badges import WORST_FIRST, Badge
from hub.dashboard.model.replicas import ReplicaSummary

STATE_LABELS: Mapping[str, tuple[Badge, str]] = {
    "starting": ("busy", "running"),
    "running": ("busy", "running"),
    "backing-off": ("warning", "retrying"),
    "failed": ("down", "failed"),
    "done": ("ok", "done"),
}
DEPENDENCY_STATE_LABELS: Mapping[str, tuple[Badge, str]] = {
    "waiting": ("wait", "waiting"),
    "passed over": ("wait", "not needed"),
}
EMPTY_JOB_STATUS = JobRow()


class JobOnDevice(Struct, frozen=True, kw_only=True, gc=False):
    """A job's state on one device."""

    node: str
    badge: Badge
    state: str
    job: JobRow
    next_at: float
    """Time of the job's next run; 0.0 if unknown, such as when the device is offline."""


class JobSummary(Struct, frozen=True, kw_only=True):
    """A job's state across all its devices."""

    deployment: str
    name: str
    cause: str
    first: str
    """The first job in this job's dependency chain, or this job if it has no dependencies."""
    places: Sequence[JobOnDevice]
    badges: Sequence[tuple[Badge, str]]
    """Badge and label for each state that occurs, worst first."""
    next_at: float
    last: JobRow
    """The job's status on the device where a run ended most recently."""


def summarise_jobs(
    deployments: Mapping[str, Deployment], replicas: Iterable[ReplicaSummary]
) -> tuple[JobSummary, ...]:
    """Return a summary of every job, grouped by deployment and in dependency order."""
    places: dict[str, list[JobOnDevice]] = {
        f"{name}/{each.name}": []
        for name, document in deployments.items()
        for each in document.workloads
        if each.run
    }
    if not places:
        return ()
    for each in replicas:
        if each.workload in places:
            places[each.workload].append(_on_device(each))
    return tuple(job for _, each in sorted(deployments.items()) for job in _summaries(each, places))


def group_into_workflows(jobs: Iterable[JobSummary]) -> list[list[JobSummary]]:
    """Group one deployment's jobs into workflows: two or more jobs linked by dependencies."""
    by_first: dict[str, list[JobSummary]] = {}
    for job in jobs:
        by_first.setdefault(job.first, []).append(job)
    return [steps for steps in by_first.values() if len(steps) > 1]


def _summaries(spec: Deployment, places: Mapping[str, list[JobOnDevice]]) -> Iterator[JobSummary]:
    workloads = spec.workloads_by_name
    runs = {each.name: each.run for each in spec.workloads if each.run}
    first = {name: dependencies.first_job_of_workflow(name, workloads) for name in runs}
    depth = {name: dependencies.count_dependencies(workloads, name) for name in runs}
    for name in sorted(runs, key=lambda job: (first[job], depth[job], job)):
        devices = places[f"{spec.name}/{name}"]
        worst = sorted(devices, key=lambda each: WORST_FIRST.index(each.badge))
        counts = Counter((each.badge, each.state) for each in worst)
        is_one = len(devices) == 1
        badges = [(b, state if is_one else f"{n} {state}") for (b, state), n in counts.items()]
        yield JobSummary(
            deployment=spec.name,
            name=name,
            cause=_trigger(runs[name], dependencies.job_dependencies(workloads[name], runs)),
            first=first[name],
            places=devices,
            badges=badges or [("wait", "on no device")],
            next_at=min((e.next_at for e in devices if e.next_at), default=0.0),
            last=max((e.job for e in devices), key=lambda e: e.ended_at, default=EMPTY_JOB_STATUS),
        )


def _on_device(replica: ReplicaSummary) -> JobOnDevice:
    row = replica.row
    job = row.job or EMPTY_JOB_STATUS
    badge, state = _run_state(replica, job)
    next_at = 0.0 if row.state == "unknown" else job.next_at
    return JobOnDevice(node=row.node, badge=badge, state=state, job=job, next_at=next_at)


def _run_state(replica: ReplicaSummary, job: JobRow) -> tuple[Badge, str]:
    state = replica.row.state
    if state == "waiting" and replica.row.node:
        return DEPENDENCY_STATE_LABELS["waiting"]
    if state != "ready":
        return STATE_LABELS.get(state, (replica.badge, replica.state))
    if job.turn in DEPENDENCY_STATE_LABELS:
        return DEPENDENCY_STATE_LABELS[job.turn]
    if job.outcome not in {"", "done"}:  # in an older revision
        return STATE_LABELS["failed"]
    return ("ok", "done") if job.outcome == "done" else ("wait", "ready")


def _trigger(run: Run, before: Sequence[Dependency]) -> str:
    if before:
        names = (f"{name} failed" if outcome == "failed" else name for name, outcome in before)
        return "after " + " and ".join(names)
    if run.templates:
        return "on each site's schedule"
    if run.at:
        return f"at {run.at}, {run.zone}"
    if run.topic:
        return f"for each message of {run.topic}"
    if run.http:
        return f"for each POST to port {run.http}"
    return "when called" if run.called else "once for each update"
