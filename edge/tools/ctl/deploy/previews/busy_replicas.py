"""Finds the replicas that a new revision would stop without checking their ``busy`` probe.

That probe lets an application delay its update. A device checks it only before it updates a replica
in place, or before a layout switch. If the hub moves or removes the replica otherwise, its lease
and data leave at once, so the device cannot keep it running.
"""

from collections.abc import Iterable, Mapping, Sequence

from edge.documents import Deployment
from edge.model import control_labels
from edge.restarts import busy
from edge.tools.ctl.deploy.previews.plan import ReplicaChange


def find_leaving(
    running: Deployment | None, changes: Iterable[ReplicaChange]
) -> list[ReplicaChange]:
    """Return the planned moves and removals of replicas whose ``busy`` probe can delay updates.

    The probes are looked up in ``running``, the revision that is in effect before this deploy.
    """
    leaving = (e for e in changes if e.kind in {"moved", "removed"} and not e.is_switched)
    return [each for each in leaving if running and busy.is_protected(running, each.workload)]


def find_moved_or_renamed(
    running: Deployment | None,
    after: Deployment,
    changes: Sequence[ReplicaChange],
    sites: Mapping[str, str],
) -> list[str]:
    """Return the replicas with a ``busy`` probe that the revision ``after`` moves or renames.

    A removed replica counts as renamed if its site also gets a new one. The list is empty if the
    placement settings are unchanged, because a move then has another cause, such as a drain.
    ``sites`` maps each device to its site.
    """
    if running is None or _constraints(running) == _constraints(after):
        return []  # a move then has another cause, such as a drain
    growing = {sites.get(each.node) for each in changes if each.kind == "new"}
    leaving = find_leaving(running, changes)
    return [each.slot for each in leaving if each.node or sites.get(each.before) in growing]


def _constraints(revision: Deployment) -> tuple[object, ...]:
    """Return the settings that decide where a revision's replicas run."""
    workloads = {
        e.name: (e.every, e.require, e.prefer, e.sites, e.resources, e.ports, e.volumes)
        for e in map(control_labels.without_counted_runs, revision.workloads)
    }
    return revision.together, workloads
