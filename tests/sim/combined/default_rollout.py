"""The oracle's own reading of when a default rollout rolls back (guides/rollouts.md)."""

from edge.documents import Deployment
from edge.model import Workload
from edge.model.control_labels import is_cache
from edge.names import workload_of
from tests.sim.combined.facts import Facts


def keeps_program(facts: Facts, revision: Deployment, name: str) -> bool:
    """Return whether a default rollout must not roll a workload back by itself.

    "A replica is not rolled back once its new program has started on writable data." That program
    may also be another writer of the data, or a job with which the workload is linked by `needs`.
    """
    workloads = revision.workloads_by_name
    if revision.rollout is not None or not revision.fallback or name not in workloads:
        return False
    workload = workloads[name]
    runs = (each for each in facts.runs(revision.name) if each.started_in == revision.version)
    for started in (workloads[workload_of(each.slot)] for each in runs):
        if _writable_volumes(started) & _writable_volumes(workload):
            return True
        covered = {started.name, *started.needs} & workloads.keys()
        has_data = any(_writable_volumes(workloads[each]) for each in covered)
        if started.run and has_data and covered & {name, *workload.needs}:
            return True
    return False


def _writable_volumes(workload: Workload) -> set[str]:
    """The simulated manifests have no read-only volumes, and no host folders."""
    return {each.source for each in workload.volumes if not is_cache(workload, each.source)}
