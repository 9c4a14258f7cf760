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
from edge.trust import authority, host_access
from edge.trust.authority import ScopeCheck
from edge.trust.ledger import Enrolled
from edge.trust.rule_input import VerificationInput, VerificationRule
from edge.trust.verdict import Refused

SiteAndLabels = tuple[str, dict[str, str]]


def verify_revocation(claim: VerificationInput) -> Refused | None:
    """Verify a revocation: it needs an unscoped operator, and may only add entries."""
    document = cast("Revocation", claim.document)  # the rule table pairs kind and rule
    problem = "only an operator without a scope may revoke"
    refused = authority.authorise(claim, authority.is_fleet_wide, problem)
    before = claim.ledger.revocation
    if refused or claim.was_accepted or before is None:
        return refused
    if document.version < before.version:
        return None  # the version check rejects it as rolled back
    is_superset = set(before.devices) <= set(document.devices) and set(before.vouchers) <= set(
        document.vouchers
    )
    return None if is_superset else Refused(reason="rolled-back", problem="it drops entries")


def verify_voucher(claim: VerificationInput) -> Refused | None:
    """Verify an enrolment voucher: within the signer's scope, with a valid window.

    A device that the hub forgot may resubmit its voucher even if the signer is no
    longer authorised. New devices are checked in `edge.trust.device_rules`.
    """
    document = cast("Voucher", claim.document)
    if claim.is_held and claim.ledger.counts_uses:
        claim = msgspec.structs.replace(claim, now=None)
    if document.closes_at <= document.opens_at:
        return Refused(reason="malformed", problem="the voucher closes before it opens")
    covers = partial(_covers_devices, ((document.site, document.labels),))
    reach = _both(_may_sign_as(document.scope), covers)
    refused = authority.authorise(claim, reach, _device_scope_problem(document.site))
    return refused or _check_labels(document.labels)


def verify_node(claim: VerificationInput) -> Refused | None:
    """Verify an operator's approval of a known member, identified by its digest.

    The scope must cover the device both before *and* after the change, or an operator
    could take over another scope's devices. A device sees only the newest document
    about a neighbour, so there the scope must cover only the new state.
    """
    document = cast("Node", claim.document)
    reach = _node_scope_check(claim, document)
    refused = authority.authorise(claim, reach, _device_scope_problem(document.site))
    refused = refused or _check_labels(document.labels)
    if refused:
        return refused
    return None if claim.was_accepted else _wrong_member(claim, document)


def verify_voters(claim: VerificationInput) -> Refused | None:
    """Verify a site's voter list; each version changes at most one voter."""
    document = cast("Voters", claim.document)
    covers = partial(_covers_devices, ((document.site, {}),))
    reach = _both(_may_sign_as(document.scope), covers)
    problem = f"the voters of site {document.site!r} are beyond the scope"
    refused = authority.authorise(claim, reach, problem)
    if refused or claim.was_accepted:
        return refused
    return _check_voters_site(claim, document) or _check_voter_changes(claim, document)


def verify_site_document(claim: VerificationInput) -> Refused | None:
    """Verify a maintenance window or site settings: the scope must cover the site."""
    document = cast("Maintenance | SiteSettings", claim.document)
    reach = _both(_may_sign_as(document.scope), partial(_covers_devices, ((document.site, {}),)))
    return authority.authorise(claim, reach, f"site {document.site!r} is beyond the scope")


def verify_deployment(claim: VerificationInput) -> Refused | None:
    """Verify a deployment: the signer's scope must own its name and cover it."""
    document = cast("Deployment", claim.document)
    names = [workload.name for workload in document.workloads]
    if len(set(names)) != len(names):
        return Refused(reason="malformed", problem="two workloads share a name")
    if problem := _rollout_problem(document):
        return Refused(reason="malformed", problem=problem)
    owns = _owns(claim, document.stream, document.scope)
    refused = authority.authorise(claim, owns, _ownership_problem(document.stream))
    if not (refused or claim.was_accepted or claim.is_held):
        refused = host_access.check_protected_mounts(document)
    for workload in document.workloads:
        covers = partial(authority.covers_workload, workload=workload)
        beyond = f"workload {workload.name!r} reaches beyond the scope"
        reach = _both(owns, covers)
        refused = refused or authority.authorise(claim, reach, beyond)
        refused = refused or _host_problem(claim, reach, workload)
    return refused


def verify_tombstone(claim: VerificationInput) -> Refused | None:
    """Verify a deletion: an operator who may deploy under a name may delete it."""
    document = cast("Tombstone", claim.document)
    owns = _owns(claim, document.stream, document.scope)
    return authority.authorise(claim, owns, _ownership_problem(document.stream))


def verify_control(claim: VerificationInput) -> Refused | None:
    """Verify a rollout command: it needs the same scope as the deployment."""
    document = cast("Control", claim.document)
    owns = _owns(claim, f"deployment/{document.name}", document.scope)
    return authority.authorise(claim, owns, _ownership_problem(document.stream))


def verify_secret(claim: VerificationInput) -> Refused | None:
    """Verify a sealed secret; a device accepts only those addressed to it.

    Its deployment may not be known yet, so `open_secret` compares the scopes again.
    """
    document = cast("Secret", claim.document)
    owner = f"deployment/{document.name.partition('/')[0]}"
    stream = owner if claim.ledger.owner(owner) is not None else document.stream
    owns = _owns(claim, stream, document.scope)
    refused = authority.authorise(claim, owns, _ownership_problem(document.name))
    if refused:
        return refused
    if claim.ledger.me and document.recipient != claim.ledger.me:
        problem = f"it is for {document.recipient}"
        return Refused(reason="wrong-recipient", problem=problem)
    return None


def verify_integration(claim: VerificationInput) -> Refused | None:
    """Verify an integration: it sees every site, and only the hub accepts it."""
    if claim.ledger.me:
        return Refused(reason="wrong-recipient", problem="it is for the hub")
    problem = "an integration sees every site: only an operator without a scope may add"
    return authority.authorise(claim, authority.is_fleet_wide, problem)


def _host_problem(
    claim: VerificationInput, reach: ScopeCheck, workload: Workload
) -> Refused | None:
    """Reject a workload that needs host access which its signers do not have."""
    problem = "" if claim.is_held else host_access.host_access_problem(workload)
    if not problem:
        return None
    return authority.authorise(claim, _both(reach, host_access.has_host_access), problem)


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


def _check_voters_site(claim: VerificationInput, document: Voters) -> Refused | None:
    ledger = claim.ledger
    if not ledger.me or document.site == ledger.site_of(ledger.me):
        return None
    problem = f"it is for site {document.site}"
    return Refused(reason="wrong-recipient", problem=problem)


def _check_voter_changes(claim: VerificationInput, document: Voters) -> Refused | None:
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


def _node_scope_check(claim: VerificationInput, document: Node) -> ScopeCheck:
    if claim.ledger.me not in {"", document.device}:
        covers_new = partial(_covers_devices, ((document.site, document.labels),))
        return _both(_may_sign_as(document.scope), covers_new)
    before = _site_and_labels(claim, document.device)
    if before is None:
        return authority.is_fleet_wide
    covers = partial(_covers_devices, (before, (document.site, document.labels)))
    return _both(_may_sign_as(document.scope), covers)


def _site_and_labels(claim: VerificationInput, device: str) -> SiteAndLabels | None:
    """Return a device's current site and labels, or None if they are unknown."""
    source = claim.ledger.word_on(device)
    return (source.site, source.labels) if source else None


def _wrong_member(claim: VerificationInput, document: Node) -> Refused | None:
    enrolled = claim.ledger.members.get(document.device)
    if enrolled is None:
        return Refused(reason="unknown-device", problem=f"no member {document.device}")
    if enrolled.member.name != document.name or not _approves_member(claim, document, enrolled):
        return Refused(reason="wrong-member", problem="it approves another member")
    return None


def _approves_member(claim: VerificationInput, document: Node, enrolled: Enrolled) -> bool:
    """Return whether the approved member is the known one or an earlier version of it.

    A device may see only a neighbour's newest member document.
    """
    is_neighbour = claim.ledger.me not in {"", document.device}
    is_later = is_neighbour and enrolled.member.version > 1
    return enrolled.digest == document.member or is_later


def _covers_devices(devices: tuple[SiteAndLabels, ...], scope: Scope) -> bool:
    return all(authority.covers_device(scope, site, labels) for site, labels in devices)


def _owns(claim: VerificationInput, stream: str, name: str) -> ScopeCheck:
    owner = claim.ledger.owner(stream)
    return partial(authority.covers_name, owner=owner, name=name)


def _may_sign_as(name: str) -> ScopeCheck:
    """Return the check for signing as scope ``name`` on something unowned."""
    return partial(authority.covers_name, owner=None, name=name)


def _both(first: ScopeCheck, second: ScopeCheck) -> ScopeCheck:
    return lambda scope: first(scope) and second(scope)


def _check_labels(labels: dict[str, str]) -> Refused | None:
    """Reject invalid labels, including ``fact.`` ones, which only devices set."""
    invalid = [key for key, value in labels.items() if not is_label(key, value)]
    if not invalid:
        return None
    return Refused(reason="malformed", problem=f"{invalid[0][:64]!r} is not a valid label")


def _device_scope_problem(site: str) -> str:
    return f"a device at site {site!r} with these labels is beyond the scope"


def _ownership_problem(stream: str) -> str:
    return f"{stream} belongs to another scope"


RULES: Mapping[type[Document], VerificationRule] = MappingProxyType(
    {
        Revocation: verify_revocation,
        Voucher: verify_voucher,
        Node: verify_node,
        Voters: verify_voters,
        Maintenance: verify_site_document,
        SiteSettings: verify_site_document,
        Deployment: verify_deployment,
        Tombstone: verify_tombstone,
        Control: verify_control,
        Secret: verify_secret,
        Integration: verify_integration,
    }
)
