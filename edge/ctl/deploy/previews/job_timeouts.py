"""Warns of devices that are too old to run a job without a timeout."""

from collections.abc import Iterable, Iterator, Sequence

from edge.api.nodes import NodeRow
from edge.ctl.deploy.previews.plan import DeployPlan
from edge.model import NO_TIMEOUT_FEATURE, Workload
from edge.util.text_utils import join_truncated


def outdated_device_warnings(
    workloads: Iterable[Workload], plan: DeployPlan, nodes: Sequence[NodeRow]
) -> Iterator[str]:
    """Yield a warning for each job without a timeout that one of its devices would stop."""
    outdated = {each.name for each in nodes if NO_TIMEOUT_FEATURE not in each.features}
    for job in (each for each in workloads if each.run and not each.run.has_timeout):
        hosts = {each.node for each in plan.changes if each.workload == job.name}
        if names := join_truncated(sorted(hosts & outdated)):
            yield f"{job.name} is stopped after 7 days on {names}; upgrade Tutti there"
