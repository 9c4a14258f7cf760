"""Finds the replicas that a revision stops without asking the ``busy`` probe that protects them.

A device asks only before it updates a replica in place. If the hub takes the replica off the
device, the lease and the data follow at once, so the device cannot keep it running.
"""

from collections.abc import Iterable, Mapping, Sequence

from edge import busy
from edge.ctl.deploy.previews.plan import ReplicaChange
from edge.documents import Deployment


def find_leaving(
    running: Deployment | None, changes: Iterable[ReplicaChange]
) -> list[ReplicaChange]:
    """Return the moved or removed replicas that have a ``busy`` probe for updates."""
    leaving = (each for each in changes if each.kind in {"moved", "removed"})
    return [each for each in leaving if running and busy.is_protected(running, each.workload)]


def find_moved_or_renamed(
    running: Deployment | None,
    after: Deployment,
    changes: Sequence[ReplicaChange],
    sites: Mapping[str, str],
) -> list[str]:
    """Return the replicas with a ``busy`` probe that a revision moves or renames.

    ``sites`` has each device's site.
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
        for e in revision.workloads
    }
    return revision.together, workloads
