"""Resolves a name to replicas: ``web``, ``web/web``, ``web/web.2`` or ``web.2``."""

from collections.abc import Iterable

from edge import names
from edge.api.nodes import ReplicaRow
from edge.ctl.output.exits import CommandExit, ExitCode, not_found
from edge.text_utils import join_some

ReplicaRows = tuple[ReplicaRow, ...]


def matching_replicas(rows: Iterable[ReplicaRow], text: str) -> ReplicaRows:
    """Return the replicas that a name refers to; raise if there are none.

    The name is tried as a replica, a workload and a deployment; the first match wins.
    """
    placed = [each for each in rows if each.node]
    for is_match in (_is_replica, _is_full_name, _is_deployment, _is_workload):
        matches = tuple(each for each in placed if is_match(each, text))
        if matches:
            return tuple(sorted(matches, key=lambda each: names.slot_order(each.slot)))
    raise not_found(f"cannot find a replica {text!r} on any device; see `edgectl ps`")


def pick_replica(rows: Iterable[ReplicaRow], text: str) -> ReplicaRow:
    """Return the replica to connect to, preferring a healthy one.

    Raises if the name matches several workloads.
    """
    matches = matching_replicas(rows, text)
    workloads = {f"{each.deployment}/{each.workload}": None for each in matches}
    if len(workloads) > 1:
        problem = f"cannot choose: {text!r} matches {join_some(workloads)}"
        raise CommandExit(ExitCode.USAGE, f"{problem}; name one of them")
    return max(matches, key=lambda each: (each.healthy, each.state == "running"))


def _is_replica(row: ReplicaRow, text: str) -> bool:
    return text in {row.slot, names.replica_of(row.slot)}


def _is_full_name(row: ReplicaRow, text: str) -> bool:
    return text == f"{row.deployment}/{row.workload}"


def _is_deployment(row: ReplicaRow, text: str) -> bool:
    return text == row.deployment


def _is_workload(row: ReplicaRow, text: str) -> bool:
    return text == row.workload
