"""Keeps a file with ``late = "1h"`` unchanged, as release 0.6.0 signed that like the default."""

from msgspec.structs import replace

from edge.documents import Deployment, SiteRecord
from edge.model import Workload
from edge.model.workloads import DEFAULT_LATE, WRITTEN_DEFAULT_LATE
from edge.tools.ctl.deploy.loading.request import DeployRequest
from edge.tools.ctl.fleet.fleet import Fleet


def restore_default(fleet: Fleet, request: DeployRequest, deployed: Deployment) -> DeployRequest:
    """Return a request with the deployed default ``late``, unless a site has opening hours.

    Only at such a site does a written hour differ from the default.
    """
    old = deployed.workloads_by_name
    workloads = tuple(_restore(each, old.get(each.name)) for each in request.workloads)
    if workloads == request.workloads:
        return request
    records = fleet.snapshot.documents("record/").newest(SiteRecord).values()
    return request if any(e.hours for e in records) else replace(request, workloads=workloads)


def _restore(workload: Workload, old: Workload | None) -> Workload:
    run = workload.run
    was_default = old and old.run and old.run.late == DEFAULT_LATE
    if run and run.late == WRITTEN_DEFAULT_LATE and was_default:
        return replace(workload, run=replace(run, late=DEFAULT_LATE))
    return workload
