"""Whether a command counts: who signed it, for whom, and how far their scope reaches.

The rules are those of a deployment, for whoever may deploy a workload could have it do
the same: a scope reaches the containers of its own deployments, on its own devices, and
of those with rights on the device itself only with ``host``. What is no container's
takes an operator without a scope. A volume is its deployment's, also after that ended.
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
    """A command that is genuine, and who signed it."""

    command: Command
    operators: str
    """Their names, as root knows them."""
    claim: Claim


@dataclass(frozen=True, slots=True, kw_only=True)
class Subject:
    """The workload whose container is reached, as it was signed."""

    deployment: str
    workload: Workload | None
    """None for a volume that no workload mounts."""

    @property
    def has_host_rights(self) -> bool:
        """Return whether it reaches the device itself."""
        return self.workload is not None and bool(host.problem(self.workload))


def read(
    data: bytes, ledger: Ledger, now: float, *, nonce: str, key: str
) -> Permission:
    """Return a command that operators signed for this device and this very call.

    ``nonce`` and ``key`` are the two fresh keys of the call. Raises `TrustError`.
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
        raise TrustError(signed.reason, f"cannot obey: {signed.problem}")
    if not isinstance(document, Command):
        raise TrustError("wrong-kind", "cannot obey: this is no command")
    said = (document.fleet, document.device, document.nonce, document.key)
    if said != (ledger.fleet, ledger.me, nonce, key):
        raise TrustError("wrong-recipient", "cannot obey: it is for another call")
    names = few(each.name for each in signed)
    return Permission(command=document, operators=names, claim=claim)


def demand(permission: Permission, subject: Subject | None) -> None:
    """Raise `TrustError` unless enough signers reach a workload, or the device."""
    ledger = permission.claim.ledger
    if subject is None:
        reach: Reach = authority.is_fleet_wide
        beyond = "that takes an operator without a scope"
    else:
        reach = _reach(ledger, subject)
        part = f"/{subject.workload.name}" if subject.workload else ""
        beyond = f"{subject.deployment}{part} is beyond the scope"
        beyond += ", or has rights on the device" if subject.has_host_rights else ""
    refused = authority.consent(permission.claim, reach, beyond)
    if refused is not None:
        raise TrustError(refused.reason, f"cannot obey: {refused.problem}")


def reaches(permission: Permission, subject: Subject) -> bool:
    """Return whether `demand` would let it pass."""
    reach = _reach(permission.claim.ledger, subject)
    return authority.consent(permission.claim, reach, "") is None


def _reach(ledger: Ledger, subject: Subject) -> Reach:
    owner = ledger.owner(f"deployment/{subject.deployment}")
    word = ledger.word_on(ledger.me)
    site, labels = (word.site, word.labels) if word else ("", {})
    is_open = not subject.has_host_rights

    def reach(scope: Scope) -> bool:
        if authority.is_fleet_wide(scope):
            return True
        is_own = owner == scope.name and authority.covers_device(scope, site, labels)
        return is_own and (is_open or host.covers(scope))

    return reach
