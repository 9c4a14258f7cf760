"""What ``--site`` selects: a site's devices, and the replicas on them."""

from collections.abc import Iterable
from typing import Protocol

from msgspec.structs import replace

from edge.api.deployments import Status
from edge.api.nodes import NodeRow, ReplicaRow
from edge.documents.operator_signed import ALL_SITES
from edge.names import site_and_number
from edge.tools.ctl.output.exits import not_found
from edge.trust import Ledger
from edge.trust.sites import removed_sites
from edge.util.text_utils import closest_match


class SiteSource(Protocol):
    """The parts of a `Snapshot` that show which sites exist."""

    ledger: Ledger

    def nodes(self) -> tuple[NodeRow, ...]: ...

    def sites(self) -> set[str]: ...


def unknown_site_problem(snapshot: SiteSource, site: str) -> str:
    """Return an error message if a site does not exist, else ""."""
    if any(each.site == site and each.state != "revoked" for each in snapshot.nodes()):
        return ""  # saves the requests for documents
    known = snapshot.sites()
    if site in known:
        return ""
    if site in removed_sites(snapshot.ledger):
        return f"site {site} was removed; `edgectl site set {site}` creates it again"
    near = closest_match(site, sorted(known))
    advice = f"did you mean {near}?" if near else "see `edgectl get sites`"
    return f"cannot find site {site!r}; {advice}"


def require_site(snapshot: SiteSource, site: str) -> list[NodeRow]:
    """Return a site's unrevoked devices, which may be none; raise if the site does not exist."""
    if problem := unknown_site_problem(snapshot, site):
        raise not_found(problem)
    return [each for each in snapshot.nodes() if each.site == site and each.state != "revoked"]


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
