"""Chooses the run-once jobs, such as migrations, whose work restored data may lack."""

from collections.abc import Collection, Sequence

from msgspec import Struct

from edge.api.nodes import NodeRow, ReplicaRow
from edge.documents import Deployment
from edge.model import conditions, control_labels
from edge.runs import dependencies
from edge.tools.ctl.volumes.rows import BackupRow, PointRow

UNKNOWN_REVISION = 0


class RepeatedJob(Struct, frozen=True, kw_only=True):
    """A job to run again. The later steps of its workflow follow by themselves."""

    slot: str
    needs: frozenset[str]
    """The workloads that must be healthy first."""


def data_revision(row: BackupRow | PointRow | None) -> int:
    """Return the last revision whose jobs can have run on a version; None is an archive."""
    if isinstance(row, BackupRow):
        return row.revision
    return row.revision - 1 if row and row.before == "update" else UNKNOWN_REVISION


def find_jobs(
    deployment: Deployment,
    restored: Collection[str],
    revision: int,
    replicas: Sequence[ReplicaRow],
    node: NodeRow,
) -> tuple[RepeatedJob, ...]:
    """Return the jobs that have succeeded since ``revision``, and use a ``restored`` workload.

    ``node`` is the device that has the data. A job that has failed is not repeated, because it may
    be what the restore undoes.
    """
    workloads = deployment.workloads_by_name
    run_once = dependencies.run_once_jobs(deployment.workloads)
    used = {name: {name, *dependencies.all_dependencies(workloads, name)} for name in run_once}
    affected = {each for names in used.values() if not names.isdisjoint(restored) for each in names}
    nearby = [row for row in replicas if (row.deployment, row.site) == (deployment.name, node.site)]
    jobs = []
    for name in filter(affected.__contains__, run_once):
        job = workloads[name]
        counts_from = control_labels.first_counted_run(job, deployment.version, node.site)
        if dependencies.is_workflow_step(job, run_once) or counts_from <= revision:
            continue
        rows = [row for row in nearby if row.workload == name and row.wanted]
        row = max(rows, key=lambda each: each.node == node.name, default=None)
        if row and (row.state == "done" or conditions.is_stopped(row)):
            jobs.append(RepeatedJob(slot=row.slot, needs=frozenset(used[name] - {name})))
    return tuple(jobs)
