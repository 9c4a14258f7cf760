"""Resolves a name to replicas: ``web``, ``web/web``, ``web/web.2`` or ``web.2``."""

from collections.abc import Callable, Iterable

from edge import names
from edge.api.nodes import ReplicaRow
from edge.documents import Deployment
from edge.model import Workload
from edge.tools.ctl.output.exits import CommandExit, ExitCode, not_found
from edge.util.text_utils import join_truncated

ReplicaRows = tuple[ReplicaRow, ...]
REPLICA_NAME_FORMS: tuple[Callable[[ReplicaRow], tuple[str, ...]], ...] = (
    lambda row: (row.slot, names.replica_of(row.slot)),
    lambda row: (row.full_workload_name,),
    lambda row: (row.deployment,),
    lambda row: (row.workload,),
)
"""Functions that return the names by which a user can select a replica, most specific first."""


def placed_replicas(rows: Iterable[ReplicaRow]) -> list[ReplicaRow]:
    """Return the replicas on devices, without the rows that a failover has left on lost ones."""
    placed = [each for each in rows if each.node]
    reported = {each.slot for each in placed if each.state != "unknown"}
    return [each for each in placed if each.state != "unknown" or each.slot not in reported]


def matching_replicas(rows: Iterable[ReplicaRow], text: str) -> ReplicaRows:
    """Return the replicas that a name refers to; raise if there are none.

    The name is tried as a replica, a workload and a deployment; the first match wins.
    """
    placed = placed_replicas(rows)
    for name_of in REPLICA_NAME_FORMS:
        matches = tuple(each for each in placed if text in name_of(each))
        if matches:
            return tuple(sorted(matches, key=lambda each: names.slot_order(each.slot)))
    raise not_found(f"cannot find a replica {text!r} on any device; see `edgectl ps`")


def matching_workload_replicas(rows: Iterable[ReplicaRow], text: str) -> ReplicaRows:
    """Return the replicas that a name refers to; raise unless they are of one workload."""
    matches = matching_replicas(rows, text)
    workloads = {each.full_workload_name: None for each in matches}
    if len(workloads) > 1:
        problem = f"cannot choose a workload: {text!r} matches {join_truncated(workloads)}"
        raise CommandExit(ExitCode.USAGE, f"{problem}; name one of them")
    return matches


def pick_replica(rows: Iterable[ReplicaRow], text: str, *, is_upload: bool = False) -> ReplicaRow:
    """Return the replica to connect to, preferring a healthy one.

    Raises if the name leaves the workload or the site open, because a failure at one site would
    otherwise lead to another customer's container. An upload must not leave the device open either.
    """
    rows = tuple(rows)
    placed = matching_workload_replicas(rows, text)
    chosen = max(placed, key=lambda each: (each.healthy, each.state == "running"))
    own = (each for each in rows if each.full_workload_name == chosen.full_workload_name)
    matches = [e for e in own if any(text in name_of(e) for name_of in REPLICA_NAME_FORMS)]
    slots = sorted({each.slot for each in matches}, key=names.slot_order)
    if len(slots) > 1 and len({_owner(each, is_upload=is_upload) for each in matches}) > 1:
        problem = f"cannot choose a replica: {text!r} matches {join_truncated(slots)}"
        raise CommandExit(ExitCode.USAGE, f"{problem}; name one of them")
    return chosen


def _owner(row: ReplicaRow, *, is_upload: bool) -> str:
    """Return the site or device that a replica belongs to; "" for one of the whole fleet."""
    if "@" in row.slot:
        return row.slot if is_upload else row.site
    return names.site_and_number(row.slot)[0]


def matching_workloads(deployment: Deployment, target: str, note: str = "") -> list[Workload]:
    """Return the workloads that ``DEPLOYMENT[/WORKLOAD]`` names; raise if there is none.

    The error ends with ``note``.
    """
    _, has_workload, name = target.partition("/")
    selected = [each for each in deployment.workloads if not has_workload or each.name == name]
    if not selected:
        known = join_truncated(deployment.workloads_by_name)
        problem = f"cannot find workload {name!r} in {deployment.name}, which has {known}"
        raise not_found(f"{problem} {note}".rstrip())
    return selected
