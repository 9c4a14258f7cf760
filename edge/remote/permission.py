"""Authorises remote calls by their signers, target device and scope.

The rules are those for deployments, since an operator who may deploy a workload could
make it do the same. A scope covers the containers of its own deployments on its own
devices, and those with host access only with ``host``. Anything that is not about a
container needs an unscoped operator. A volume belongs to its deployment, even after
that is deleted.
"""

from dataclasses import dataclass

from edge import documents, envelope
from edge.documents import Command, Scope
from edge.errors import TrustError, WireError
from edge.legible import few
from edge.model import Workload
from edge.trust import Ledger, Refused, authority, host
from edge.trust.authority import Reach
from edge.trust.claim import Claim


@dataclass(frozen=True, slots=True, kw_only=True)
class Permission:
    """A command with valid signatures, and its signers."""

    command: Command
    operators: str
    """The signers' names, as in the trust document."""
    claim: Claim


@dataclass(frozen=True, slots=True, kw_only=True)
class Subject:
    """The deployment and workload that a remote call accesses."""

    deployment: str
    workload: Workload | None
    """None for a volume that no workload mounts."""

    @property
    def has_host_rights(self) -> bool:
        """Return whether the workload has access to the host."""
        return self.workload is not None and bool(host.problem(self.workload))


def read(
    data: bytes, ledger: Ledger, now: float, *, nonce: str, key: str
) -> Permission:
    """Verify that operators signed a command for this device and this call.

    ``nonce`` and ``key`` are the call's two ephemeral keys. Raises `TrustError`.
    """
    try:
        sealed = envelope.decode(data)
        signers = envelope.signers(sealed)
        document = documents.parse(sealed.payload_type, sealed.body)
    except WireError as error:
        raise TrustError("malformed", str(error)) from error
    claim = Claim(
        document=document,
        digest=sealed.digest,
        signers=signers,
        ledger=ledger,
        now=now,
    )
    signed = authority.operators(ledger, signers, claim.judged_at)
    if isinstance(signed, Refused):
        raise TrustError(signed.reason, f"call rejected: {signed.problem}")
    if not isinstance(document, Command):
        raise TrustError("wrong-kind", "call rejected: this is not a command")
    addressed_to = (document.fleet, document.device, document.nonce, document.key)
    if addressed_to != (ledger.fleet, ledger.me, nonce, key):
        raise TrustError("wrong-recipient", "call rejected: it is for another call")
    names = few(each.name for each in signed)
    return Permission(command=document, operators=names, claim=claim)


def demand(permission: Permission, subject: Subject | None) -> None:
    """Raise `TrustError` unless enough signers cover the workload, or the device."""
    ledger = permission.claim.ledger
    if subject is None:
        covers: Reach = authority.is_fleet_wide
        problem = "it requires an operator without a scope"
    else:
        covers = _scope_check(ledger, subject)
        suffix = f"/{subject.workload.name}" if subject.workload else ""
        problem = f"{subject.deployment}{suffix} is beyond the scope"
        problem += ", or has host access" if subject.has_host_rights else ""
    refused = authority.consent(permission.claim, covers, problem)
    if refused is not None:
        raise TrustError(refused.reason, f"call rejected: {refused.problem}")


def reaches(permission: Permission, subject: Subject) -> bool:
    """Return whether `require_authorised` would succeed."""
    covers = _scope_check(permission.claim.ledger, subject)
    return authority.consent(permission.claim, covers, "") is None


def _scope_check(ledger: Ledger, subject: Subject) -> Reach:
    owner = ledger.owner(f"deployment/{subject.deployment}")
    source = ledger.word_on(ledger.me)
    site, labels = (source.site, source.labels) if source else ("", {})
    is_confined = not subject.has_host_rights

    def covers(scope: Scope) -> bool:
        if authority.is_fleet_wide(scope):
            return True
        is_own = owner == scope.name and authority.covers_device(scope, site, labels)
        return is_own and (is_confined or host.covers(scope))

    return covers
