"""Chooses the initial voters that a deploy signs for sites with ``strict`` replicas."""

from collections.abc import Mapping

import msgspec

from edge.ctl.failover import prospects, voters, voting
from edge.ctl.failover.prospects import Outlook
from edge.ctl.fleet.fleet import Fleet
from edge.documents import Voters


class Foreseen(msgspec.Struct, frozen=True, kw_only=True):
    """The initial voter documents to submit, and the plan's notes on failover."""

    documents: tuple[Voters, ...]
    voters: tuple[str, ...]
    prospects: tuple[str, ...]


def foresee(
    opened: Fleet, outlook: Outlook, named: Mapping[str, tuple[str, ...]]
) -> Foreseen:
    """Choose voters for sites that get ``strict`` replicas, and predict failover.

    If there are such replicas, device and voter documents must already be fetched.
    ``named`` has the voter names of sites whose voters are set explicitly.
    """
    sites = prospects.strict_sites(outlook)
    rest = {*sites} - named.keys()
    initial = voting.first(opened.ledger, opened.me, rest) if rest else {}
    names = voting.names(opened.ledger, sites, initial) | dict(named)
    return Foreseen(
        documents=tuple(document(opened, site, initial[site]) for site in initial),
        voters=tuple(_describe_voters(opened, site, names[site]) for site in initial),
        prospects=prospects.sentences(msgspec.structs.replace(outlook, voters=names)),
    )


def _describe_voters(opened: Fleet, site: str, names: tuple[str, ...]) -> str:
    """Describe a site's new voters, with advice if the set is not ideal."""
    devices = len(voters.members(opened.ledger, site))
    summary = f"{', '.join(names)} vote at {site} from now on"
    return "; ".join((summary, *voters.remarks(len(names), devices)[1:]))


def document(opened: Fleet, site: str, devices: tuple[str, ...]) -> Voters:
    """Return the next version of a site's voter list, unsigned."""
    return Voters(
        fleet=opened.context.fleet,
        site=site,
        version=opened.memory.next_version(f"voters/{site}"),
        voters=devices,
        issued_at=opened.now(),
        scope=opened.me.scope.name,
    )
