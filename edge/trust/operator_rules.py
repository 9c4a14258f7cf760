"""Verification rules for documents that operators sign."""

from collections.abc import Mapping
from functools import partial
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
    Secret,
    SiteNetwork,
    SiteRecord,
    SiteSettings,
    SiteStop,
    Tombstone,
    Upgrade,
    Voters,
    Voucher,
    schemas,
)
from edge.model import Workload
from edge.names import ENCRYPTION_LABELS, deployment_of, is_label
from edge.rollout import waves, windows
from edge.rollout.shapes import Rollout, Window
from edge.trust import authority, host_access
from edge.trust.authority import ScopeCheck
from edge.trust.ledger import Enrolled
from edge.trust.rule_input import VerificationInput, VerificationRule
from edge.trust.verdict import Refused
lazy from edge.services.floating_address import address_problem

SiteAndLabels = tuple[str, dict[str, str]]
UPGRADE_SCHEMA_MAX = 11
"""The schema version of the first release with an updater, which must still read every upgrade."""


def verify_revocation(context: VerificationInput) -> Refused | None:
    """Verify a revocation list: it needs a fleet-wide operator, and may only add entries."""
    document = cast("Revocation", context.document)  # the rule table pairs kind and rule
    problem = "only a fleet-wide operator may revoke devices or join tokens"
    refused = authority.authorise_document(context, authority.is_fleet_wide_scope, problem)
    before = context.ledger.revocation
    if refused or context.was_accepted or before is None:
        return refused
    if document.version < before.version:
        return None  # the version check rejects it as rolled back
    has_devices = set(before.devices) <= set(document.devices)
    is_superset = has_devices and set(before.vouchers) <= set(document.vouchers)
    return None if is_superset else Refused(reason="rolled-back", problem="it drops entries")


def verify_join_token(context: VerificationInput) -> Refused | None:
    """Verify a join token: its signer has permission, and its time window is valid.

    A device that the hub forgot may resubmit its token even if the signer is no longer authorised.
    New devices are checked in `edge.trust.device_rules`.
    """
    document = cast("Voucher", context.document)
    if context.is_held and context.ledger.counts_uses:
        context = msgspec.structs.replace(context, now=None)
    if document.closes_at <= document.opens_at:
        return Refused(reason="malformed", problem="the join token expires before it becomes valid")
    reach = _devices_check(document.scope, (document.site, document.labels))
    refused = authority.authorise_document(context, reach, _device_scope_problem(document.site))
    return refused or _check_labels(document.labels)


def verify_device_approval(context: VerificationInput) -> Refused | None:
    """Verify an operator's approval and labels for an enrolled device.

    The operator's permission scope must cover the device both before *and* after the change, or an
    operator could take over another scope's devices. Devices check only the new state of a
    neighbour, since they may not have seen the old one.
    """
    document = cast("Node", context.document)
    reach = _node_scope_check(context, document)
    refused = authority.authorise_document(context, reach, _device_scope_problem(document.site))
    refused = refused or _check_labels(document.labels)
    if refused or context.was_accepted:
        return refused
    return _wrong_member(context, document) or _check_encryption_labels(context, document)


def verify_lease_quorum(context: VerificationInput) -> Refused | None:
    """Verify a site's list of lease quorum members; each version changes at most one."""
    document = cast("Voters", context.document)
    reach = _devices_check(document.scope, (document.site, {}))
    problem = f"the lease quorum of site {document.site!r} is beyond the scope of the operator"
    refused = authority.authorise_document(context, reach, problem)
    if refused or context.was_accepted:
        return refused
    return _check_voters_site(context, document) or _check_voter_changes(context, document)


def verify_site_document(context: VerificationInput) -> Refused | None:
    """Verify a site's maintenance or settings: the signer needs access to the site."""
    document = cast("Maintenance | SiteSettings | SiteNetwork", context.document)
    reach = _devices_check(document.scope, (document.site, {}))
    return authority.authorise_document(
        context, reach, f"site {document.site!r} is beyond the scope of the operator"
    )


def verify_site_network(context: VerificationInput) -> Refused | None:
    """Verify a site's network settings. They change the hosts, so they also need host access."""
    document = cast("SiteNetwork", context.document)
    if document.address and (problem := address_problem(document.address)):
        return Refused(reason="malformed", problem=f"invalid floating address: {problem}")
    reach = _both(_devices_check(document.scope, (document.site, {})), host_access.has_host_access)
    problem = f"the network settings of site {document.site!r} need an operator with host access"
    return verify_site_document(context) or authority.authorise_document(context, reach, problem)


def verify_site_record(context: VerificationInput) -> Refused | None:
    """Verify a site's record: it needs a fleet-wide operator, and valid opening hours."""
    document = cast("SiteRecord", context.document)
    hours = document.hours
    if hours and (problem := windows.malformed(Window(opens=hours.opens, lasts=hours.lasts))):
        return Refused(reason="malformed", problem=f"invalid opening hours: {problem}")
    problem = f"the record of site {document.site!r} needs an operator without a scope"
    return authority.authorise_document(context, authority.is_fleet_wide_scope, problem)


def verify_deployment(context: VerificationInput) -> Refused | None:
    """Verify a deployment: its signers need permission for its name and its target devices."""
    document = cast("Deployment", context.document)
    names = [workload.name for workload in document.workloads]
    if len(set(names)) != len(names):
        return Refused(reason="malformed", problem="two workloads share a name")
    if problem := _rollout_problem(document):
        return Refused(reason="malformed", problem=problem)
    owns = _owns(context, document.stream, document.scope)
    refused = authority.authorise_document(context, owns, _ownership_problem(document.stream))
    if not (refused or context.was_accepted or context.is_held):
        refused = host_access.check_protected_mounts(document)
    for workload in document.workloads:
        covers = partial(authority.scope_covers_workload, workload=workload)
        beyond = f"workload {workload.name!r} could run on devices beyond the scope of the operator"
        reach = _both(owns, covers)
        refused = refused or authority.authorise_document(context, reach, beyond)
        refused = refused or _host_problem(context, reach, workload)
    return refused


def verify_deployment_deletion(context: VerificationInput) -> Refused | None:
    """Verify a deletion: an operator who may deploy under a name may delete it."""
    document = cast("Tombstone", context.document)
    owns = _owns(context, document.stream, document.scope)
    return authority.authorise_document(context, owns, _ownership_problem(document.stream))


def verify_rollout_command(context: VerificationInput) -> Refused | None:
    """Verify a rollout command or a stop order; the signer must own the deployment."""
    document = cast("Control | SiteStop", context.document)
    owns = _owns(context, f"deployment/{document.name}", document.scope)
    return authority.authorise_document(context, owns, _ownership_problem(document.stream))


def verify_upgrade(context: VerificationInput) -> Refused | None:
    """Verify an upgrade: it needs a fleet-wide operator, because it runs code as root."""
    if problem := _upgrade_problem(cast("Upgrade", context.document)):
        return Refused(reason="malformed", problem=problem)
    if schemas.required_schema(context.document)[0] > UPGRADE_SCHEMA_MAX:
        return Refused(reason="malformed", problem="an upgrade cannot have waves of sites")
    problem = "only a fleet-wide operator may upgrade devices"
    return authority.authorise_document(context, authority.is_fleet_wide_scope, problem)


def verify_secret(context: VerificationInput) -> Refused | None:
    """Verify an encrypted secret; a device accepts only those addressed to it.

    Its deployment may not be known yet, so `open_secret` compares the scopes again.
    """
    document = cast("Secret", context.document)
    owner = f"deployment/{deployment_of(document.name)}"
    stream = owner if context.ledger.owner(owner) is not None else document.stream
    owns = _owns(context, stream, document.scope)
    refused = authority.authorise_document(context, owns, _ownership_problem(document.name))
    if refused or context.ledger.me in {"", document.recipient}:
        return refused
    return Refused(reason="wrong-recipient", problem=f"it is for {document.recipient}")


def verify_monitoring_integration(context: VerificationInput) -> Refused | None:
    """Verify a monitoring integration: it needs a fleet-wide operator, and is for the hub."""
    if context.ledger.me:
        return Refused(
            reason="wrong-recipient",
            problem="only the hub accepts monitoring integration documents, not a device",
        )
    problem = "only a fleet-wide operator may add an integration, which can read all sites"
    return authority.authorise_document(context, authority.is_fleet_wide_scope, problem)


def _host_problem(
    context: VerificationInput, reach: ScopeCheck, workload: Workload
) -> Refused | None:
    """Reject a workload that needs host access which its signers do not have."""
    problem = "" if context.is_held else host_access.host_access_problem(workload)
    if not problem:
        return None
    return authority.authorise_document(context, _both(reach, host_access.has_host_access), problem)


def _rollout_problem(document: Deployment) -> str:
    """Return why a deployment's rollout settings are invalid, or "".

    The time zone is not checked, because known zones differ between machines.
    """
    if document.fallback and document.fallback >= document.version:
        return f"revision {document.version} cannot roll back to revision {document.fallback}"
    return _rollout_settings_problem(document.rollout) if document.rollout else ""


def _upgrade_problem(document: Upgrade) -> str:
    if not 0 < document.target <= document.version:
        return f"version {document.version} cannot belong to upgrade {document.target}"
    if len({(e.system, e.architecture) for e in document.releases}) < len(document.releases):
        return "two releases are for the same system and architecture"
    if any(len({b.name for b in e.blobs}) < len(e.blobs) for e in document.releases):
        return "two blobs of a release share a name"
    return _rollout_settings_problem(document.rollout)


def _rollout_settings_problem(rollout: Rollout) -> str:
    window = windows.malformed(rollout.window) if rollout.window else ""
    return waves.problem(rollout) or window


def _check_voters_site(context: VerificationInput, document: Voters) -> Refused | None:
    ledger = context.ledger
    if not ledger.me or document.site == ledger.site_of(ledger.me):
        return None
    problem = f"the signed document is for another site, {document.site}"
    return Refused(reason="wrong-recipient", problem=problem)


def _check_voter_changes(context: VerificationInput, document: Voters) -> Refused | None:
    """Reject a change of lease quorum members whose old and new majorities might not overlap.

    One member may change per version, including any versions that were missed.
    """
    named = set(document.voters)
    before = context.ledger.voters.get(document.site)
    if len(named) < len(document.voters):
        return Refused(reason="malformed", problem="the lease quorum lists a device twice")
    if before is None or document.version <= before.version:
        return None
    changes = len(named ^ set(before.voters))
    if changes <= document.version - before.version:
        return None
    problem = f"the update changes {changes} lease quorum members; change one at a time"
    return Refused(reason="out-of-limits", problem=problem)


def _node_scope_check(context: VerificationInput, document: Node) -> ScopeCheck:
    after = (document.site, document.labels)
    if context.ledger.me not in {"", document.device}:
        return _devices_check(document.scope, after)
    before = context.ledger.word_on(document.device)
    if before is None:
        return authority.is_fleet_wide_scope
    return _devices_check(document.scope, (before.site, before.labels), after)


def _wrong_member(context: VerificationInput, document: Node) -> Refused | None:
    enrolled = context.ledger.members.get(document.device)
    if enrolled is None:
        return Refused(reason="unknown-device", problem=f"no member {document.device}")
    if enrolled.member.name != document.name or not _approves_member(context, document, enrolled):
        problem = "the approval is for a different enrolment of the device"
        return Refused(reason="wrong-member", problem=problem)
    return None


def _check_encryption_labels(context: VerificationInput, document: Node) -> Refused | None:
    """Reject settings whose encryption labels differ from those that the device enrolled with."""
    ledger = context.ledger
    token = ledger.vouchers.get(ledger.members[document.device].member.voucher)
    earlier = token.labels if token else ledger.labels_of(document.device)
    is_known = token is not None or document.device in ledger.nodes
    if not is_known or all(document.labels.get(e) == earlier.get(e) for e in ENCRYPTION_LABELS):
        return None
    problem = (
        f"only its join token decides whether {document.name} is encrypted, and who unlocks it"
    )
    return Refused(reason="out-of-limits", problem=problem)


def _approves_member(context: VerificationInput, document: Node, enrolled: Enrolled) -> bool:
    """Return whether an approval names the device's current or an earlier enrolment.

    A device may see only a neighbour's newest enrolment record.
    """
    is_neighbour = context.ledger.me not in {"", document.device}
    is_later = is_neighbour and enrolled.member.version > 1
    return enrolled.digest == document.member or is_later


def _devices_check(name: str, *devices: SiteAndLabels) -> ScopeCheck:
    """Return a check that an operator may sign for scope ``name`` and manage these devices."""
    may_sign = partial(authority.may_sign_for_scope, owner=None, name=name)
    return _both(
        may_sign, lambda scope: all(authority.scope_covers_device(scope, *e) for e in devices)
    )


def _owns(context: VerificationInput, stream: str, name: str) -> ScopeCheck:
    return partial(authority.may_sign_for_scope, owner=context.ledger.owner(stream), name=name)


def _both(first: ScopeCheck, second: ScopeCheck) -> ScopeCheck:
    return lambda scope: first(scope) and second(scope)


def _check_labels(labels: dict[str, str]) -> Refused | None:
    """Reject invalid labels, including ``fact.`` ones, which only devices set."""
    invalid = [key for key, value in labels.items() if not is_label(key, value)]
    if not invalid:
        return None
    return Refused(reason="malformed", problem=f"{invalid[0][:64]!r} is not a valid label")


def _device_scope_problem(site: str) -> str:
    return f"a device at site {site!r} with these labels is beyond the scope of the operator"


def _ownership_problem(stream: str) -> str:
    return f"{stream} belongs to another scope (group of operators)"


RULES: Mapping[type[Document], VerificationRule] = frozendict(
    {
        Revocation: verify_revocation,
        Voucher: verify_join_token,
        Node: verify_device_approval,
        Voters: verify_lease_quorum,
        Maintenance: verify_site_document,
        SiteNetwork: verify_site_network,
        SiteRecord: verify_site_record,
        SiteSettings: verify_site_document,
        Deployment: verify_deployment,
        Tombstone: verify_deployment_deletion,
        Control: verify_rollout_command,
        SiteStop: verify_rollout_command,
        Secret: verify_secret,
        Upgrade: verify_upgrade,
        Integration: verify_monitoring_integration,
    }
)
