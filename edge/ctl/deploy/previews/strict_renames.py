"""Warns if a renamed ``strict`` workload may run under both names at once."""

from collections.abc import Iterator, Sequence

from edge.ctl.deploy.previews.impact import ImpactInput
from edge.ctl.deploy.previews.plan import ReplicaChange
from edge.documents.schemas import SITE_SCHEMA
from edge.placement.renames import strict_predecessors
from edge.text_utils import join_truncated


def overlap_warnings(inputs: ImpactInput, changes: Sequence[ReplicaChange]) -> Iterator[str]:
    """Yield a warning unless each old replica's own device stops it before the new one starts."""
    upgraded = {name for name, node in inputs.nodes.items() if node.schema >= SITE_SCHEMA}
    reliable = upgraded - inputs.unavailable  # an offline site may have failed over
    for new, names in strict_predecessors(inputs.before, inputs.after).items():
        targets = {each.node for each in changes if each.workload == new and each.node}
        for old in sorted(names):
            hosts = {each.before for each in changes if each.workload == old and each.before}
            if unordered := join_truncated(sorted(hosts - (targets & reliable))):
                yield (
                    f"{new} may start while the removed {old} still runs on {unordered}: strict"
                    " failover applies to one replica name. If they must never overlap, remove"
                    f" {old} in a deploy of its own first"
                )
