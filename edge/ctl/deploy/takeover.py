"""Detect a deploy that replaces an unrelated deployment of the same name.

A ``compose.yaml`` without ``name`` is named after its folder, so ``wiki/docker`` and
``photos/docker`` are one deployment: the second stops the first and gets its volumes.
"""

from collections.abc import Iterable

from edge.documents import Deployment
from edge.legible import few
from edge.model import Workload
from edge.placement import volumes


def warning(before: Deployment | None, after: Deployment) -> str:
    """Return a warning if no workload of the earlier revision remains, else ""."""
    if before is None:
        return ""
    removed = {workload.name for workload in before.workloads}
    if not removed or any(workload.name in removed for workload in after.workloads):
        return ""
    effect = f"this removes every workload of {before.name} ({few(sorted(removed))})"
    if reused := _named_volumes(before.workloads) & _named_volumes(after.workloads):
        effect += f", and the new ones take over its volumes ({few(sorted(reused))})"
    advice = "If this is a different project, set another `name` at the top of its file"
    return f"warning: {effect}. {advice}."


def _named_volumes(workloads: Iterable[Workload]) -> set[str]:
    return {name for workload in workloads for name in volumes.named(workload)}
