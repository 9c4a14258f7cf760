"""Verification rules for documents that operators sign."""

from collections.abc import Mapping
from functools import partial
from types import MappingProxyType
from typing import cast

import msgspec

from edge.documents import (
    Control,
    Deployment,
    Document,
    Integration,
    Maintenance,
    Node,
    Revocation,
    Scope,
    Secret,
    SiteSettings,
    Tombstone,
    Voters,
    Voucher,
)
from edge.model import Workload
from edge.names import is_label
from edge.rollout import waves, windows
from edge.trust import authority, host
from edge.trust.authority import Reach
from edge.trust.claim import Claim, Rule
from edge.trust.ledger import Enrolled
from edge.trust.verdict import Refused

Standing = tuple[str, dict[str, str]]


def revocation(claim: Claim) -> Refused | None:
    """Verify a revocation: it needs an unscoped operator, and may only add entries."""
    document = cast("Revocation", claim.document)  # the rule table pairs kind and rule
    problem = "only an operator without a scope may revoke"
    refused = authority.consent(claim, authority.is_fleet_wide, problem)
    before = claim.ledger.revocation
    if refused or claim.is_settled or before is None:
        return refused
    if document.version < before.version:
        return None  # the version check rejects it as rolled back
    is_superset = set(before.devices) <= set(document.devices) and set(
        before.vouchers
    ) <= set(document.vouchers)
    return (
        None
        if is_superset
        else Refused(reason="rolled-back", problem="it drops entries")
    )


def voucher(claim: Claim) -> Refused | None:
    """Verify an enrolment voucher: within the signer's scope, with a valid window.

    A device that the hub forgot may resubmit its voucher even if the signer is no
    longer authorised. New devices are checked in `edge.trust.devices`.
    """
    document = cast("Voucher", claim.document)
    if claim.is_held and claim.ledger.counts_uses:
        claim = msgspec.structs.replace(claim, now=None)
    if document.closes_at <= document.opens_at:
        return Refused(reason="malformed", problem="the voucher closes before it opens")
    covers = partial(_covers_devices, ((document.site, document.labels),))
    reach = _both(_may_sign_as(document.scope), covers)
    refused = authority.consent(claim, reach, _device_scope_problem(document.site))
    return refused or _check_labels(document.labels)


def node(claim: Claim) -> Refused | None:
    """Verify an operator's approval of a known member, identified by its digest.

    The scope must cover the device both before *and* after the change, or an operator
    could take over another scope's devices. A device sees only the newest document
    about a neighbour, so there the scope must cover only the new state.
    """
    document = cast("Node", claim.document)
    reach = _node_scope_check(claim, document)
    refused = authority.consent(claim, reach, _device_scope_problem(document.site))
    refused = refused or _check_labels(document.labels)
    if refused:
        return refused
    return None if claim.is_settled else _wrong_member(claim, document)


def voters(claim: Claim) -> Refused | None:
    """Verify a site's voter list; each version changes at most one voter."""
    document = cast("Voters", claim.document)
    covers = partial(_covers_devices, ((document.site, {}),))
    reach = _both(_may_sign_as(document.scope), covers)
    problem = f"the voters of site {document.site!r} are beyond the scope"
    refused = authority.consent(claim, reach, problem)
    if refused or claim.is_settled:
        return refused
    return _check_voters_site(claim, document) or _check_voter_changes(claim, document)


def maintenance(claim: Claim) -> Refused | None:
    """Verify a maintenance window or site settings: the scope must cover the site."""
    document = cast("Maintenance | SiteSettings", claim.document)
    reach = _both(
        _may_sign_as(document.scope), partial(_covers_devices, ((document.site, {}),))
    )
    return authority.consent(
        claim, reach, f"site {document.site!r} is beyond the scope"
    )


def deployment(claim: Claim) -> Refused | None:
    """Verify a deployment: the signer's scope must own its name and cover it."""
    document = cast("Deployment", claim.document)
    names = [workload.name for workload in document.workloads]
    if len(set(names)) != len(names):
        return Refused(reason="malformed", problem="two workloads share a name")
    if problem := _rollout_problem(document):
        return Refused(reason="malformed", problem=problem)
    owns = _owns(claim, document.stream, document.scope)
    refused = authority.consent(claim, owns, _ownership_problem(document.stream))
    if not (refused or claim.is_settled or claim.is_held):
        refused = host.refusal(document)
    for workload in document.workloads:
        covers = partial(authority.covers_workload, workload=workload)
        beyond = f"workload {workload.name!r} reaches beyond the scope"
        reach = _both(owns, covers)
        refused = refused or authority.consent(claim, reach, beyond)
        refused = refused or _host_problem(claim, reach, workload)
    return refused


def tombstone(claim: Claim) -> Refused | None:
    """Verify a deletion: an operator who may deploy under a name may delete it."""
    document = cast("Tombstone", claim.document)
    owns = _owns(claim, document.stream, document.scope)
    return authority.consent(claim, owns, _ownership_problem(document.stream))


def control(claim: Claim) -> Refused | None:
    """Verify a rollout command: it needs the same scope as the deployment."""
    document = cast("Control", claim.document)
    owns = _owns(claim, f"deployment/{document.name}", document.scope)
    return authority.consent(claim, owns, _ownership_problem(document.stream))


def secret(claim: Claim) -> Refused | None:
    """Verify a sealed secret; a device accepts only those addressed to it.

    Its deployment may not be known yet, so `open_secret` compares the scopes again.
    """
    document = cast("Secret", claim.document)
    owner = f"deployment/{document.name.partition('/')[0]}"
    stream = owner if claim.ledger.owner(owner) is not None else document.stream
    owns = _owns(claim, stream, document.scope)
    refused = authority.consent(claim, owns, _ownership_problem(document.name))
    if refused:
        return refused
    if claim.ledger.me and document.recipient != claim.ledger.me:
        problem = f"it is for {document.recipient}"
        return Refused(reason="wrong-recipient", problem=problem)
    return None


def integration(claim: Claim) -> Refused | None:
    """Verify an integration: it sees every site, and only the hub accepts it."""
    if claim.ledger.me:
        return Refused(reason="wrong-recipient", problem="it is for the hub")
    problem = "an integration sees every site: only an operator without a scope may add"
    return authority.consent(claim, authority.is_fleet_wide, problem)


def _host_problem(claim: Claim, reach: Reach, workload: Workload) -> Refused | None:
    """Reject a workload that needs host access which its signers do not have."""
    problem = "" if claim.is_held else host.problem(workload)
    if not problem:
        return None
    return authority.consent(claim, _both(reach, host.covers), problem)


def _rollout_problem(document: Deployment) -> str:
    """Return why a deployment's rollout settings are invalid, or "".

    The time zone is not checked, because known zones differ between machines.
    """
    if document.fallback and document.fallback >= document.version:
        return f"revision {document.version} cannot roll back to {document.fallback}"
    rollout = document.rollout
    if rollout is None:
        return ""
    window = windows.malformed(rollout.window) if rollout.window else ""
    return waves.problem(rollout) or window


def _check_voters_site(claim: Claim, document: Voters) -> Refused | None:
    ledger = claim.ledger
    if not ledger.me or document.site == ledger.site_of(ledger.me):
        return None
    problem = f"it is for site {document.site}"
    return Refused(reason="wrong-recipient", problem=problem)


def _check_voter_changes(claim: Claim, document: Voters) -> Refused | None:
    """Reject a change so large that the old and new majorities might not overlap.

    A reader that missed versions allows one change for each of them.
    """
    named, before = set(document.voters), claim.ledger.voters.get(document.site)
    if len(named) < len(document.voters):
        return Refused(reason="malformed", problem="it names a voter twice")
    if before is None or document.version <= before.version:
        return None
    changes = len(named ^ set(before.voters))
    if changes <= document.version - before.version:
        return None
    problem = f"it changes {changes} voters; each version adds or removes one at most"
    return Refused(reason="out-of-limits", problem=problem)


def _node_scope_check(claim: Claim, document: Node) -> Reach:
    if claim.ledger.me not in {"", document.device}:
        covers_new = partial(_covers_devices, ((document.site, document.labels),))
        return _both(_may_sign_as(document.scope), covers_new)
    before = _site_and_labels(claim, document.device)
    if before is None:
        return authority.is_fleet_wide
    covers = partial(_covers_devices, (before, (document.site, document.labels)))
    return _both(_may_sign_as(document.scope), covers)


def _site_and_labels(claim: Claim, device: str) -> Standing | None:
    """Return a device's current site and labels, or None if they are unknown."""
    source = claim.ledger.word_on(device)
    return (source.site, source.labels) if source else None


def _wrong_member(claim: Claim, document: Node) -> Refused | None:
    enrolled = claim.ledger.members.get(document.device)
    if enrolled is None:
        return Refused(reason="unknown-device", problem=f"no member {document.device}")
    if enrolled.member.name != document.name or not _approves_member(
        claim, document, enrolled
    ):
        return Refused(reason="wrong-member", problem="it approves another member")
    return None


def _approves_member(claim: Claim, document: Node, enrolled: Enrolled) -> bool:
    """Return whether the approved member is the known one or an earlier version of it.

    A device may see only a neighbour's newest member document.
    """
    is_neighbour = claim.ledger.me not in {"", document.device}
    is_later = is_neighbour and enrolled.member.version > 1
    return enrolled.digest == document.member or is_later


def _covers_devices(devices: tuple[Standing, ...], scope: Scope) -> bool:
    return all(authority.covers_device(scope, site, labels) for site, labels in devices)


def _owns(claim: Claim, stream: str, name: str) -> Reach:
    owner = claim.ledger.owner(stream)
    return partial(authority.covers_name, owner=owner, name=name)


def _may_sign_as(name: str) -> Reach:
    """Return the check for signing as scope ``name`` on something unowned."""
    return partial(authority.covers_name, owner=None, name=name)


def _both(first: Reach, second: Reach) -> Reach:
    return lambda scope: first(scope) and second(scope)


def _check_labels(labels: dict[str, str]) -> Refused | None:
    """Reject invalid labels, including ``fact.`` ones, which only devices set."""
    invalid = [key for key, value in labels.items() if not is_label(key, value)]
    if not invalid:
        return None
    return Refused(
        reason="malformed", problem=f"{invalid[0][:64]!r} is not a valid label"
    )


def _device_scope_problem(site: str) -> str:
    return f"a device at site {site!r} with these labels is beyond the scope"


def _ownership_problem(stream: str) -> str:
    return f"{stream} belongs to another scope"


RULES: Mapping[type[Document], Rule] = MappingProxyType(
    {
        Revocation: revocation,
        Voucher: voucher,
        Node: node,
        Voters: voters,
        Maintenance: maintenance,
        SiteSettings: maintenance,
        Deployment: deployment,
        Tombstone: tombstone,
        Control: control,
        Secret: secret,
        Integration: integration,
    }
)
