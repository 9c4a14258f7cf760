"""Warns of secrets and data that a fleet with encrypted devices would keep on plain disks."""

from collections.abc import Collection, Iterator

from edge import placement
from edge.documents import Deployment
from edge.encryption.labels import is_encrypted
from edge.encryption.workloads import REQUIREMENT, requires_encryption
from edge.model import Workload
from edge.placement import NodeView, colocation, volumes
from edge.util.text_utils import join_truncated


def find_warnings(
    before: Deployment | None, after: Deployment, nodes: Collection[NodeView]
) -> Iterator[str]:
    if not any(is_encrypted(each.labels) for each in nodes):
        return
    for workload in after.workloads:
        if not requires_encryption(after, workload):
            plain, encrypted = _candidates(after, workload, nodes)
            if plain and encrypted:
                problem = f"its secrets or data can reach the plain disk of {join_truncated(plain)}"
                yield f"{workload.name}: {problem}; to prevent that, add `{REQUIREMENT}`"
            continue
        written = volumes.writable_mount_sources(workload)
        if folders := join_truncated(each for each in written if each.startswith("/")):
            yield f"{workload.name}: the host path {folders} is not encrypted; use a named volume"
        old = before.workloads_by_name.get(workload.name) if before else None
        if before and old and (plain := _candidates(before, old, nodes)[0]):
            problem = f"what it has already stored on {join_truncated(plain)} stays readable"
            yield f"{workload.name}: {problem}; set new secrets, and erase those disks"


def _candidates(
    deployment: Deployment, workload: Workload, nodes: Collection[NodeView]
) -> tuple[list[str], list[str]]:
    """Return the plain and the encrypted devices that may get a workload's secrets or volumes."""
    if not (workload.all_secrets or volumes.named_volumes(workload)):
        return [], []
    group = colocation.colocated_workloads(deployment, workload)
    eligible = [
        node
        for node in nodes
        if not any(placement.eligible(each, site=node.site, labels=node.labels) for each in group)
    ]
    plain = [each.name for each in eligible if not is_encrypted(each.labels)]
    return [*plain], [each.name for each in eligible if is_encrypted(each.labels)]
