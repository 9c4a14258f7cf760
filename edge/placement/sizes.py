"""How many replicas a workload has now, where its operator signed a range.

The number is kept nowhere: it is that of the highest slot that has a device. So it
outlives a restart of the hub and a new version, and `edgectl` comes to the same.
"""

from collections.abc import Iterable, Mapping

from msgspec.structs import replace

from edge.documents import Deployment
from edge.model import Workload
from edge.names import deployment_of, parts_of
from edge.placement import slot_kinds

Sizes = Mapping[str, int]
"""``deployment/workload`` → replicas."""


def of(slots: Iterable[str]) -> dict[str, int]:
    """Return the sizes that these slots stand for."""
    found: dict[str, int] = {}
    for slot in slots:
        workload, mark, place = parts_of(slot)
        if mark == ".":
            name = f"{deployment_of(slot)}/{workload}"
            found[name] = max(int(place), found.get(name, 0))
    return found


def within(workload: Workload, count: int) -> int:
    """Return the nearest number of replicas that the operator allows."""
    return min(max(count, workload.replicas), slot_kinds.most(workload))


def fixed(deployment: Deployment, sizes: Sizes) -> Deployment:
    """Return a deployment to be placed: with a number wherever it has a range."""
    if not any(each.scale for each in deployment.workloads):
        return deployment
    workloads = (
        replace(each, replicas=within(each, count), scale=None)
        for each in deployment.workloads
        for count in [sizes.get(f"{deployment.name}/{each.name}", 0)]
    )
    return replace(deployment, workloads=tuple(workloads))


def largest(deployment: Deployment) -> Deployment:
    """Return a deployment as it is under the highest load."""
    name, workloads = deployment.name, deployment.workloads
    return fixed(
        deployment, {f"{name}/{e.name}": slot_kinds.most(e) for e in workloads}
    )
