"""Chooses the initial voters that a deploy signs for sites with ``strict`` replicas."""

from collections.abc import Mapping

import msgspec

from edge.ctl.failover import prediction, voter_status, voters
from edge.ctl.failover.prediction import FailoverInput
from edge.ctl.fleet.fleet import Fleet
from edge.documents import Voters


class FailoverPlan(msgspec.Struct, frozen=True, kw_only=True):
    """The initial voter documents to submit, and the plan's notes on failover."""

    documents: tuple[Voters, ...]
    voters: tuple[str, ...]
    predictions: tuple[str, ...]


def plan_failover(
    opened: Fleet, inputs: FailoverInput, named: Mapping[str, tuple[str, ...]]
) -> FailoverPlan:
    """Choose voters for sites that get ``strict`` replicas, and predict failover.

    If there are such replicas, device and voter documents must already be fetched.
    ``named`` has the voter names of sites whose voters are set explicitly.
    """
    sites = prediction.strict_sites(inputs)
    rest = {*sites} - named.keys()
    ledger = opened.ledger
    initial = voter_status.choose_initial_voters(ledger, opened.own_operator, rest) if rest else {}
    names = voter_status.voter_names(ledger, sites, initial) | dict(named)
    return FailoverPlan(
        documents=tuple(next_voters_document(opened, site, initial[site]) for site in initial),
        voters=tuple(_describe_voters(opened, site, names[site]) for site in initial),
        predictions=prediction.describe_failover(msgspec.structs.replace(inputs, voters=names)),
    )


def _describe_voters(opened: Fleet, site: str, names: tuple[str, ...]) -> str:
    """Describe a site's new voters, with advice if the set is not ideal."""
    devices = len(voters.site_members(opened.ledger, site))
    summary = f"{', '.join(names)} will be the voters of site {site}"
    return "; ".join((summary, *voters.quorum_notes(len(names), devices)[1:]))


def next_voters_document(opened: Fleet, site: str, devices: tuple[str, ...]) -> Voters:
    """Return the next version of a site's voter list, unsigned."""
    return Voters(
        fleet=opened.context.fleet,
        site=site,
        version=opened.store.next_version(f"voters/{site}"),
        voters=devices,
        issued_at=opened.now(),
        scope=opened.own_operator.scope.name,
    )
