"""Decides who may receive a secret, and decrypts secrets for their recipient.

The plaintext repeats the outer document's fields and is signed too. Anyone can create a
sealed box, and a value meant for another device, name or version must not be accepted.
Scopes are compared at decryption, because a secret may arrive before its deployment.
"""

from edge import documents, envelope, sealing
from edge.documents import Operator, Secret, SecretValue, Trust
from edge.errors import TrustError, WireError
from edge.names import deployment_of
from edge.trust import approvals, authority
from edge.trust.ledger import Ledger
from edge.trust.verdict import Refused


def doubt(ledger: Ledger, device: str) -> Refused | None:
    """Return why a device must not receive secrets even if it is approved, or None.

    The device may be revoked, or the newest version of a document that could revoke it may be
    missing.
    """
    enrolled = ledger.members.get(device)
    if enrolled is None:
        return Refused(reason="unknown-device", problem=f"no member {device}")
    node = enrolled.member.name
    if ledger.is_revoked(device):
        return Refused(reason="revoked", problem=f"{node} was revoked")
    for stream in ("trust", "revocation", f"member/{device}", f"node/{device}"):
        if ledger.is_hidden(stream):
            problem = f"the newest version of document {stream} was seen before, but is now missing"
            return Refused(reason="rolled-back", problem=problem)
    return None


def approvers(ledger: Ledger, device: str) -> frozenset[str]:
    """Return the permission scopes whose current operators have approved a device's keys.

    "" stands for the whole fleet, and is valid for every scope.
    """
    scopes: set[str] = set()
    enrolled = ledger.members.get(device)
    approval = ledger.approvals.get(device)
    if enrolled and approval and approval.member == enrolled.digest:
        for word in approval.words:
            if authority.are_current_operators(ledger, word.signers):
                scopes.add(word.scope)
    if device in ledger.approval_marks:
        restated = approvals.newest_approval(ledger, device)
        if restated and not restated.removed_keys(ledger):
            scopes.add(restated.scope)
    return frozenset(scopes)


def withheld(ledger: Ledger, name: str, device: str) -> Refused | None:
    """Return why secret ``name`` must not be sent to a device, or None if it may.

    Joining the fleet is not enough: an operator who may deploy the secret's deployment must have
    approved the device's current keys. Otherwise an operator with narrower permissions could obtain
    the secret by labelling a device.
    """
    if refused := doubt(ledger, device):
        return refused
    node = ledger.members[device].member.name
    scopes = approvers(ledger, device)
    if not scopes:
        problem = f"no current operator has approved the keys of device {node}"
        return Refused(reason="wrong-member", problem=problem)
    if not scopes & {"", ledger.owner(_deployment_stream(name))}:
        problem = f"{node} is approved only for operator scope {min(scopes)!r}, not the secret's"
        return Refused(reason="out-of-scope", problem=problem)
    return None


def open_secret(
    secret: Secret, key: sealing.Opener, ledger: Ledger, authors: frozenset[str] | None = None
) -> bytes:
    """Decrypt and verify a secret; raise `TrustError` if it is invalid or for another key.

    ``authors`` limits who may have signed the plaintext. The plaintext does not name its scope.
    Without the limit, a scoped operator could sign another scope's ciphertext, and have it shared
    with their own scope.
    """
    if secret.is_removed:
        raise _unusable(secret, "not-sealed-to-us", "it was removed")
    owner = ledger.owner(_deployment_stream(secret.name))
    if secret.scope and owner is not None and secret.scope != owner:
        raise _unusable(secret, "out-of-scope", "its deployment belongs to another operator scope")
    try:
        sealed = envelope.decode(key.open(sealing.from_text(secret.box)))
        signers = envelope.signers(sealed)
        if authors is not None and not signers & authors:
            raise _unusable(secret, "re-wrapped", "another operator encrypted the value")
        if not signers & ledger.operators.keys():
            raise _unusable(secret, "not-authorised", "no operator signed the secret's value")
        value = documents.parse(sealed.payload_type, sealed.body)
        if not isinstance(value, SecretValue) or _addressing(value) != _addressing(secret):
            raise _unusable(secret, "re-wrapped", "the value is for another secret or recipient")
        return sealing.from_text(value.value)
    except (WireError, ValueError) as error:
        raise _unusable(secret, "malformed", "the secret's value is damaged") from error


def _addressing(document: Secret | SecretValue) -> tuple[str, str, int, str]:
    return document.fleet, document.name, document.version, document.recipient


def readers(trust: Trust, scope: str, now: float) -> tuple[Operator, ...]:
    """Return the operators who may read the secrets of one permission scope's deployments.

    These are the unexpired operators of that scope and those without a scope, so that
    one scope's key cannot decrypt the whole fleet's secrets. ``now`` is in epoch
    seconds.
    """
    return tuple(e for e in trust.operators if e.scope.name in {"", scope} and e.expires_at > now)


def _deployment_stream(name: str) -> str:
    return f"deployment/{deployment_of(name)}"


def _unusable(secret: Secret, reason: str, problem: str) -> TrustError:
    return TrustError(reason, f"cannot use secret {secret.name}: {problem}")
