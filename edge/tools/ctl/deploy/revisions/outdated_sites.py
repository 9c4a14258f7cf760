"""Finds the devices whose release is too old for a revision, at the sites where it would run."""

from collections.abc import Collection, Iterable, Mapping

from edge import placement
from edge.documents import Deployment, schemas
from edge.names import NodeName, Slot, workload_of
from edge.placement import NodeView, volumes
from edge.util.text_utils import join_truncated

VotersBySite = Mapping[str, Collection[str]]


def needs_newer_schema(before: Deployment | None, after: Deployment) -> bool:
    return before is None or schemas.required_schema(after)[0] > schemas.required_schema(before)[0]


def outdated_site_problem(
    deployment: Deployment,
    nodes: Collection[NodeView],
    hosts: Collection[str],
    voters: VotersBySite,
) -> str:
    """Return which devices must be upgraded before they can read a revision, or "".

    ``hosts`` are the devices that have or get a replica. Their neighbours count too, because they
    vote, forward connections and take over. An outdated neighbour takes nothing over, so it counts
    only if the revision needs its vote.
    """
    required, feature = schemas.required_schema(deployment)
    old = [node for node in nodes if node.ready and 0 < node.schema < required]
    if not old:
        return ""
    sites = {node.site for node in nodes if node.name in hosts or _is_selected(deployment, node)}
    needed = set(hosts)
    if any(each.needs_voters for each in deployment.workloads):
        needed.update(name for site in sites for name in voters.get(site, ()))
    needed.update(e.name for e in old if e.site in sites and not schemas.is_outdated(e.schema))
    names = join_truncated(sorted(node.name for node in old if node.name in needed))
    problem = f"edge-node on {names} is too old for `{feature}`"
    return names and f"{problem}; run `edgectl upgrade` first, or leave its site out of `sites`"


def _is_selected(deployment: Deployment, node: NodeView) -> bool:
    selecting = (each for each in deployment.workloads if each.every)
    return any(not placement.eligible(e, site=node.site, labels=node.labels) for e in selecting)


def find_outdated(nodes: Iterable[NodeView], names: Collection[str]) -> str:
    """Return a list of the outdated devices among ``names``, or ""."""
    outdated = (each.name for each in nodes if schemas.is_outdated(each.schema))
    return join_truncated(sorted(name for name in outdated if name in names))


def data_rename_problem(
    before: Deployment | None,
    after: Deployment,
    nodes: Collection[NodeView],
    current: Mapping[Slot, NodeName],
) -> str:
    """Return why a new workload cannot take over a removed one's volumes, or "".

    An outdated device gets no new replica, and the data cannot leave it.
    """
    earlier = before.workloads_by_name if before else {}
    taken = volumes.all_named_volumes(e for e in after.workloads if e.name not in earlier)
    for name, old in earlier.items():
        hosts = {node for slot, node in current.items() if workload_of(slot) == name}
        is_renamed = name not in after.workloads_by_name and taken & volumes.named_volumes(old)
        if is_renamed and (devices := find_outdated(nodes, hosts)):
            return (
                f"the data of {name} is on {devices}, whose edge-node is older than"
                f" {schemas.OLDEST_RELEASE} and gets no new replica; run `edgectl upgrade` first"
            )
    return ""
