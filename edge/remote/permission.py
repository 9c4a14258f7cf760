"""Authorises remote calls (exec, logs…) by signers, target device and permission scope.

The rules are those for deployments, since an operator who may deploy a workload could
make it do the same. A scope covers the containers of its own deployments on its own
devices, and those with host access only with ``host``, which also allows a reboot and
reading the journal. Anything else needs an unscoped operator. A volume belongs to its
deployment, even after that is deleted. A support key has the rules of `edge.remote.support`.
"""

from dataclasses import dataclass, replace

from msgspec import structs

from edge import documents, envelope
from edge.documents import Command, RestrictedKey, Scope
from edge.errors import TrustError, WireError
from edge.model import Workload
from edge.remote import support
from edge.trust import Ledger, Refused, authority, host_access
from edge.trust.authority import ScopeCheck
from edge.trust.rule_input import VerificationInput
from edge.util.text_utils import join_truncated


@dataclass(frozen=True, slots=True, kw_only=True)
class VerifiedCommand:
    """An operator's remote command whose signatures were verified, with its signers."""

    command: Command
    operators: str
    """The names of the operators who signed the command."""
    context: VerificationInput
    is_support: bool = False
    """Whether a support key signed it instead of operators."""


@dataclass(frozen=True, slots=True, kw_only=True)
class RemoteCallTarget:
    """The deployment and workload that a remote call accesses."""

    deployment: str
    workload: Workload | None
    """The target workload; None if the call accesses a volume that no workload mounts."""
    is_host: bool = False
    """Whether the call accesses the device's system instead of a deployment."""

    @property
    def needs_host_access(self) -> bool:
        """Return whether the workload has access to the host."""
        return self.workload is not None and bool(host_access.host_access_problem(self.workload))


HOST = RemoteCallTarget(deployment="", workload=None, is_host=True)


def verify_signed_command(
    data: bytes, ledger: Ledger, now: float, *, nonce: str, key: str
) -> VerifiedCommand:
    """Verify that operators or a support key signed a command for this device and this call.

    ``nonce`` is the device's ephemeral public key for the call, and ``key`` is the caller's. The
    command must name both, so that it cannot be replayed. Raises `TrustError`.
    """
    try:
        sealed = envelope.decode(data)
        signers = envelope.signers(sealed)
        document = documents.parse(sealed.payload_type, sealed.body)
    except WireError as error:
        raise TrustError("malformed", str(error)) from error
    context = VerificationInput(
        document=document, digest=sealed.digest, signers=signers, ledger=ledger, now=now
    )
    is_support = _is_signed_by_support_key(context)
    if is_support:
        names = _verify_support_key(context).title
    else:
        signed = authority.verified_signing_operators(ledger, signers, context.expiry_check_at)
        if isinstance(signed, Refused):
            raise TrustError(signed.reason, f"remote call rejected: {signed.problem}")
        names = join_truncated(each.name for each in signed)
    if not isinstance(document, Command):
        raise TrustError("wrong-kind", "remote call rejected: the signed document is not a command")
    addressed_to = (document.fleet, document.device, document.nonce, document.key)
    if addressed_to != (ledger.fleet, ledger.me, nonce, key):
        raise TrustError("wrong-recipient", "remote call rejected: it was signed for another call")
    return VerifiedCommand(
        command=document, operators=names, context=context, is_support=is_support
    )


def _is_signed_by_support_key(context: VerificationInput) -> bool:
    """Return whether a command is signed by a support key that is not also an operator's key."""
    ledger = context.ledger
    keys = (ledger.restricted_keys.get(each) for each in context.signers)
    is_operator = authority.are_current_operators(ledger, context.signers)
    return not is_operator and any(key and key.is_support for key in keys)


def _verify_support_key(context: VerificationInput) -> RestrictedKey:
    check_at = context.expiry_check_at
    key = authority.verified_restricted_key(context.ledger, context.signers, check_at)
    if isinstance(key, Refused):
        raise TrustError(key.reason, f"remote call rejected: {key.problem}")
    if not key.is_support:
        raise TrustError("not-authorised", f"remote call rejected: {key.title} may not do this")
    return key


def require_support_request(permission: VerifiedCommand) -> None:
    """Raise `TrustError` unless a command's support key is valid, and may make such a request."""
    key = _verify_support_key(permission.context)
    if problem := support.request_problem(permission.command.call, permission.command.body):
        raise TrustError("not-authorised", f"remote call rejected: {key.title} {problem}")


def require_authorised(permission: VerifiedCommand, subject: RemoteCallTarget | None) -> None:
    """Raise `TrustError` unless enough signers may access the target workload or device."""
    ledger = permission.context.ledger
    if permission.is_support:
        require_support_request(permission)
        workload = subject.workload if subject else None
        if why := support.workload_problem(permission.command.call, workload):
            problem = f"remote call rejected: {permission.operators} {why}"
            raise TrustError("not-authorised", problem)
        return
    if subject is None:
        covers: ScopeCheck = authority.is_fleet_wide_scope
        problem = "only an operator with fleet-wide permissions may do this"
    elif subject.is_host:
        covers = _scope_check(ledger, subject)
        problem = "only an operator with host access to this device may do this"
    else:
        covers = _scope_check(ledger, subject)
        suffix = f"/{subject.workload.name}" if subject.workload else ""
        problem = f"{subject.deployment}{suffix} is beyond the scope of the operator's permissions"
        problem += ", or needs host access" if subject.needs_host_access else ""
    refused = authority.authorise_document(permission.context, covers, problem)
    if refused is not None:
        raise TrustError(refused.reason, f"remote call rejected: {refused.problem}")


def with_current_trust(permission: VerifiedCommand, ledger: Ledger, now: float) -> VerifiedCommand:
    """Return a verified command whose permissions are checked against a later state and time."""
    return replace(permission, context=structs.replace(permission.context, ledger=ledger, now=now))


def is_authorised(permission: VerifiedCommand, subject: RemoteCallTarget) -> bool:
    """Return whether the operators who signed a remote call may access its target."""
    covers = _scope_check(permission.context.ledger, subject)
    return authority.authorise_document(permission.context, covers, "") is None


def _scope_check(ledger: Ledger, subject: RemoteCallTarget) -> ScopeCheck:
    owner = ledger.owner(f"deployment/{subject.deployment}")
    source = ledger.word_on(ledger.me)
    site, labels = (source.site, source.labels) if source else ("", {})
    is_confined = not (subject.needs_host_access or subject.is_host)

    def covers(scope: Scope) -> bool:
        if authority.is_fleet_wide_scope(scope):
            return True
        is_own = subject.is_host or owner == scope.name
        is_own = is_own and authority.scope_covers_device(scope, site, labels)
        return is_own and (is_confined or host_access.has_host_access(scope))

    return covers
