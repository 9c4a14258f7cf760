"""What ``--site`` selects: a site's devices, and the replicas on them."""

from collections.abc import Collection, Iterable

from msgspec.structs import replace

from edge.api.deployments import Status
from edge.api.nodes import NodeRow, ReplicaRow
from edge.documents.operator_signed import ALL_SITES
from edge.names import site_and_number
from edge.tools.ctl.output.exits import not_found
from edge.util.text_utils import closest_match


def unknown_site_problem(nodes: Collection[NodeRow], site: str) -> str:
    """Return an error message if no device, not even a revoked one, is at a site; else ""."""
    known = sorted({each.site for each in nodes})
    if site in known:
        return ""
    near = closest_match(site, known)
    advice = f"did you mean {near}?" if near else "see `edgectl get nodes`"
    return f"cannot find a device at site {site!r}; {advice}"


def require_site(nodes: Collection[NodeRow], site: str) -> list[NodeRow]:
    """Return a site's unrevoked devices; raise if the site is unknown."""
    if problem := unknown_site_problem(nodes, site):
        raise not_found(problem)
    return [each for each in nodes if each.site == site and each.state != "revoked"]


def describe_place(site: str) -> str:
    """Return the words that follow a verb such as "stopped"; none for `ALL_SITES`."""
    return "" if site == ALL_SITES else f" at site {site}"


def replicas_at(rows: Iterable[ReplicaRow], site: str) -> tuple[ReplicaRow, ...]:
    """Return the replicas on a site's devices, and those of the site that have no device."""
    return tuple(each for each in rows if (each.site or site_and_number(each.slot)[0]) == site)


def without_held_sites(status: Status) -> Status:
    """Return a deployment's status without the sites that a hold keeps on an older revision."""
    held = (site for site, revision in status.held_sites.items() if revision != status.version)
    slots = {row.slot for site in held for row in replicas_at(status.replicas, site)}
    return replace(
        status,
        replicas=tuple(each for each in status.replicas if each.slot not in slots),
        unplaced=tuple(each for each in status.unplaced if each.slot not in slots),
    )
