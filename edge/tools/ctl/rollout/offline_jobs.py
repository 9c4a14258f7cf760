"""Recognises the run-once jobs that only wait for an offline site, which is no failure."""

from collections.abc import Iterable

from edge.documents import Deployment
from edge.names import workload_of
from edge.placement.filters import NOT_HEARD_FROM
from edge.runs import dependencies


def awaits_site(deployment: Deployment, slot: str, reasons: Iterable[str]) -> bool:
    """Return whether an unscheduled replica is a site's run-once job that an offline device fits.

    ``reasons`` says for each device why the replica cannot run there. Unlike a job for each device,
    such a job is assigned only when a device of its site reconnects.
    """
    name = workload_of(slot)
    workloads = deployment.workloads_by_name
    if name not in workloads or workloads[name].every != "site":
        return False
    return NOT_HEARD_FROM in reasons and dependencies.is_run_once_job(name, workloads)
