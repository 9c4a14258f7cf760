"""The status of a site's lease quorum: its members (voters), and which have the newest list.

A new voter list must wait until a majority of the current voters has received the current one.
After that, no device can collect a majority under the previous list, because
`edge.ctl.failover.voters` allows only one change per version.
"""

from collections.abc import Iterable, Mapping

import msgspec

from edge.api.nodes import NodeRow, ReplicaRow
from edge.ctl.failover import voters
from edge.documents import Operator
from edge.trust import Ledger, authority


class VoterStatus(msgspec.Struct, frozen=True, kw_only=True):
    """A site's lease quorum members (voters), as printed by `edgectl site voters -o json`."""

    site: str
    version: int = 0
    """0 if the site has no voters yet."""
    voters: tuple[str, ...] = ()
    """Device names, or the id of a device that is no longer a member."""
    majority: int = 0
    may_be_lost: int = 0
    """How many voters may be down while a lease can still be granted."""
    held_by: tuple[str, ...] = ()
    """The voters that report holding this version."""
    gone: tuple[str, ...] = ()
    """The voters that are no longer approved members of the site."""


def site_voter_status(ledger: Ledger, site: str, rows: Iterable[NodeRow] = ()) -> VoterStatus:
    """Return a site's lease quorum members, and which have received the newest member list."""
    document = ledger.voters.get(site)
    if document is None:
        return VoterStatus(site=site)
    names = {each.id: each.name for each in voters.approved_site_devices(ledger, site)}
    stream, version = f"voters/{site}", document.version
    held = {row.id for row in rows if row.held.get(stream, 0) >= version}
    need = voters.quorum_size(len(document.voters))
    return VoterStatus(
        site=site,
        version=version,
        voters=tuple(sorted(names.get(each, each) for each in document.voters)),
        majority=need,
        may_be_lost=len(document.voters) - need,
        held_by=tuple(sorted(names.get(each, each) for each in document.voters if each in held)),
        gone=tuple(sorted(each for each in document.voters if each not in names)),
    )


def sites_needing_voters(ledger: Ledger, rows: Iterable[ReplicaRow]) -> tuple[str, ...]:
    """Return the sites that have a lease quorum or at-most-once (``strict``) replicas."""
    strict = {
        (each.name, workload.name)
        for each in ledger.deployments.values()
        for workload in each.workloads
        if workload.failover == "strict"
    }
    with_strict = {row.site for row in rows if (row.deployment, row.workload) in strict}
    return tuple(sorted({*with_strict, *ledger.voters} - {""}))


def choose_initial_voters(
    ledger: Ledger, operator: Operator, sites: Iterable[str]
) -> dict[str, tuple[str, ...]]:
    """Return site → device IDs of the first lease quorum members, for sites that have none.

    Sites outside the operator's permission scope or without approved devices are skipped. The
    failover prediction then reports that at-most-once (``strict``) replicas cannot run there.
    """
    voters_by_site: dict[str, tuple[str, ...]] = {}
    for site in sorted(set(sites) - ledger.voters.keys()):
        devices = voters.default_voters(voters.approved_site_devices(ledger, site))
        in_scope = authority.scope_covers_device(operator.scope, site, {})
        if devices and in_scope and not ledger.is_hidden(f"voters/{site}"):
            voters_by_site[site] = devices
    return voters_by_site


def voter_names(
    ledger: Ledger, sites: Iterable[str], initial: Mapping[str, tuple[str, ...]]
) -> dict[str, tuple[str, ...]]:
    """Return site → names of its lease quorum members, including those about to be signed."""
    known = {each.member.device: each.member.name for each in ledger.members.values()}
    by_site: dict[str, tuple[str, ...]] = {}
    for site in sorted(set(sites)):
        current = ledger.voters.get(site)
        devices = current.voters if current else initial.get(site, ())
        if devices:
            by_site[site] = tuple(sorted(known.get(each, each) for each in devices))
    return by_site


def voter_change_wait_reason(status: VoterStatus) -> str:
    """Return why the next change to a site's lease quorum members must wait, or ""."""
    if len(status.held_by) >= status.majority:
        return ""
    lacking = sorted(set(status.voters) - set(status.held_by))
    reached = f"reached {len(status.held_by)} of {len(status.voters)} voters"
    return (
        f"voter list version {status.version} {reached} and {status.majority} must hold it first"
        f" (not yet: {', '.join(lacking)})"
    )


def describe_quorum(status: VoterStatus) -> str:
    """Describe how many of a site's quorum members must grant a lease, and how many may fail."""
    count, names = len(status.voters), ", ".join(status.voters)
    if not count:
        return f"site {status.site} has no voters: no strict replica can run there"
    if count == 1:
        return (
            f"{names} is the only voter: while it is down no strict replica runs at"
            f" {status.site}; replicas on other devices still fail over"
        )
    if not status.may_be_lost:
        return (
            f"a majority of {count} is {status.majority}: while"
            f" {' or '.join(status.voters)} is down no strict replica runs at"
            f" {status.site}; a witness (a third, cordoned device) lets either fail"
        )
    return f"a lease needs {status.majority} of {names}: {status.may_be_lost} may fail"


def describe_voter_change(before: VoterStatus, after: VoterStatus) -> str:
    """Describe which lease quorum members were added and removed between two lists."""
    if not before.version:
        return f"site {after.site}: {', '.join(after.voters)} vote"
    new, old = set(after.voters), set(before.voters)
    added = [f"{name} votes" for name in sorted(new - old)]
    removed = [f"{name} no longer votes" for name in sorted(old - new)]
    return f"site {after.site}: {', '.join((*added, *removed))}"
