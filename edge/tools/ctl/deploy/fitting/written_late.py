"""Keeps a file with ``late = "1h"`` unchanged, as release 0.6.0 signed that like the default."""

from msgspec.structs import replace

from edge.documents import Deployment
from edge.model import Workload
from edge.model.workloads import DEFAULT_LATE, WRITTEN_DEFAULT_LATE
from edge.tools.ctl.deploy.loading.request import DeployRequest


def restore_default_late(request: DeployRequest, deployed: Deployment) -> DeployRequest:
    """Return a request with the default ``late`` where release 0.6.0 may have signed it."""
    old = {} if deployed.has_default_rollout else deployed.workloads_by_name
    workloads = (_restore(each, old.get(each.name)) for each in request.workloads)
    return replace(request, workloads=tuple(workloads))


def _restore(workload: Workload, old: Workload | None) -> Workload:
    run = workload.run
    was_default = old and old.run and old.run.late == DEFAULT_LATE
    if run and run.late == WRITTEN_DEFAULT_LATE and was_default:
        return replace(workload, run=replace(run, late=DEFAULT_LATE))
    return workload
