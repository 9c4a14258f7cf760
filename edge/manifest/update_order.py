"""Validates a workload's own ``order``."""

from edge.manifest.fields import TomlTable
from edge.model import Workload
from edge.rollout import order, strategies
from edge.rollout.shapes import Rollout


def check_workload_order(root: TomlTable, workload: Workload, rollout: Rollout) -> None:
    """Raise `ManifestError` if a workload cannot be updated in the order that it sets."""
    if workload.order and (problem := _problem(workload, rollout)):
        place = root.place.at("workload", workload.name, "order")
        raise place.error(f"cannot update {workload.name} {workload.order}: {problem}")


def _problem(workload: Workload, rollout: Rollout) -> str:
    if workload.run:
        return "each run of a job has its own container; remove `order`"
    if workload.order == "stop-first":
        is_blue_green = strategies.get_strategy(rollout.strategy).has_two_sets
        return "blue-green runs both revisions; remove `order`" if is_blue_green else ""
    if workload.disk and workload.volumes:
        return f"only one VM can attach disk {workload.volumes[0].source}; remove `order`"
    if why := order.never_beside(workload):
        return f"{why}; remove `order`"
    if workload.ports and workload.health is None:
        port = workload.ports[0].host
        return f"port {port} would switch before the new container is ready; add `health`"
    return ""
