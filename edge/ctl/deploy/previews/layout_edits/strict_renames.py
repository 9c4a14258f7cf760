"""Warns of the edits during which a ``strict`` workload may run twice."""

from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from edge.ctl.deploy.previews.impact import ImpactInput
from edge.ctl.deploy.previews.plan import ReplicaChange
from edge.ctl.deploy.revisions import overrides
from edge.ctl.deploy.revisions.layout_edits import reused_names
from edge.documents import Deployment
from edge.placement.layout_edits.renames import strict_predecessors
from edge.placement.slot_kinds import replica_id_separator
from edge.site_features import are_transitions_supported
from edge.util.text_utils import join_truncated


def overlap_warnings(inputs: ImpactInput, changes: Sequence[ReplicaChange]) -> Iterator[str]:
    before = inputs.before and _as_started(inputs.before)
    inputs = replace(inputs, before=before, after=_as_started(inputs.after))
    yield from _mode_warnings(inputs, changes)
    yield from _rename_warnings(inputs, changes)
    yield from _combined_edit_warnings(inputs, changes)
    yield from _reused_name_warnings(inputs, changes)


def _as_started(revision: Deployment) -> Deployment:
    """Undo `edgectl stop`, which clears ``every`` and would thus look like a rename."""
    return replace(revision, workloads=tuple(map(overrides.start_workload, revision.workloads)))


def _mode_warnings(inputs: ImpactInput, changes: Sequence[ReplicaChange]) -> Iterator[str]:
    running = {each.workload for each in changes if each.before}
    for name in sorted(running & inputs.old_workloads.keys() & inputs.new_workloads.keys()):
        old = inputs.old_workloads[name].failover
        new = inputs.new_workloads[name].failover
        if old != new == "strict":
            yield f"{name} is not exclusive until each device that may run it confirms this update"
        elif (old, new) == ("strict", "none"):
            cause = "most voters are cut off from both its device and the hub"
            if _devices_at_mixed_sites(inputs) & {e.before for e in changes if e.workload == name}:
                cause = "it fails over during this update"
            yield f"{name} gives up its lease, so it can run twice if {cause}"


def _devices_at_mixed_sites(inputs: ImpactInput) -> set[str]:
    members = (each for each in inputs.nodes.values() if each.schema)
    mixed_sites = {e.site for e in members if not are_transitions_supported([e.features])}
    return {name for name, node in inputs.nodes.items() if node.site in mixed_sites}


def _combined_edit_warnings(inputs: ImpactInput, changes: Sequence[ReplicaChange]) -> Iterator[str]:
    """Warn of a likely rename that also changes ``failover`` to or from ``strict``.

    The old and the new workload may then run at the same time. The voters can make one wait for the
    other only if both need a lease.
    """
    before = {(e.name, replica_id_separator(e)): e for e in inputs.old_workloads.values()}
    after = {(e.name, replica_id_separator(e)): e for e in inputs.new_workloads.values()}
    running = {each.workload for each in changes if each.before}
    removed = (each for key, each in before.items() if key not in after and each.name in running)
    added = [each for key, each in after.items() if key not in before]
    for old in removed:
        candidates = [each for each in added if bool(each.run) == bool(old.run)]
        alike = [each for each in candidates if each.image.reference == old.image.reference]
        is_strict = old.failover == "strict"
        unordered = (e.name for e in alike or candidates if (e.failover == "strict") != is_strict)
        if names := join_truncated(sorted(unordered)):
            yield (
                f"{names} may start while the old {old.name} still runs, because they are not both"
                " strict. If this is a rename, change failover in a deploy of its own"
            )


def _reused_name_warnings(inputs: ImpactInput, changes: Sequence[ReplicaChange]) -> Iterator[str]:
    if inputs.before is None:
        return
    running = {each.workload for each in changes if each.before}
    for old, names in reused_names.possible_renames(inputs.before, inputs.after).items():
        if old in running:
            yield (
                f"if this renames {old} to {join_truncated(names)}, it can run under both names,"
                " because a name is reused. In that case, reuse the name in a later deploy, or"
                f" first run `edgectl stop {inputs.after.name}/{old}`"
            )


def _rename_warnings(inputs: ImpactInput, changes: Sequence[ReplicaChange]) -> Iterator[str]:
    """Warn that a renamed ``strict`` workload may run under both names at once.

    That can happen at a site where some device still runs an older release of Tutti.
    """
    exposed = _devices_at_mixed_sites(inputs)
    for new, names in strict_predecessors(inputs.before, inputs.after).items():
        for old in sorted(names):
            hosts = {each.before for each in changes if each.workload == old and each.before}
            if unordered := join_truncated(sorted(hosts & exposed)):
                yield (
                    f"{new} may start while the removed {old} still runs on {unordered}. To prevent"
                    " that, upgrade edge-node on all devices of the site, or remove"
                    f" {old} in a deploy of its own first"
                )
