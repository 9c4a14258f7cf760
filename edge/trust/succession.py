"""Rules for taking over the devices of an operator who was removed or has expired (lapsed).

A new machine rejects what such an operator signed, and so does not recognise the older devices.
Their approvals, voters and site settings can be signed again as new versions. A join token has only
one version, and enrolment records refer to it for ever, so it gets a countersignature instead.
"""

from dataclasses import replace
from functools import cache

from msgspec import structs

from edge import envelope
from edge.documents import Node, SiteSettings, Voters, Voucher
from edge.sealing import Signer
from edge.trust import authority
from edge.trust.judge import judge
from edge.trust.ledger import Ledger
from edge.trust.verdict import Accepted, Known, Refused, Verdict

DeviceDocument = Voucher | Node | Voters | SiteSettings


def lapsed_documents(ledger: Ledger, now: float) -> dict[str, list[DeviceDocument]]:
    """Return the device and site documents that new machines would reject, by signer's name."""

    @cache  # thousands of devices share a few signers
    def lapsed_operator(signers: frozenset[str]) -> str:
        if not isinstance(authority.verified_signing_operators(ledger, signers, now), Refused):
            return ""
        return min((ledger.operators[key].name for key in signers), default="")

    lapsed: dict[str, list[DeviceDocument]] = {}
    if any(map(lapsed_operator, set(ledger.signed.values()))):
        for document in _documents_in_use(ledger):
            if name := lapsed_operator(ledger.signed.get(document.stream, frozenset())):
                lapsed.setdefault(name, []).append(document)
    return lapsed


def _documents_in_use(ledger: Ledger) -> tuple[DeviceDocument, ...]:
    devices = [each for each in ledger.members if not ledger.is_revoked(each)]
    tokens = {ledger.members[each].member.voucher for each in devices}
    return (
        *(each for each in ledger.vouchers.values() if each.id in tokens),
        *(ledger.nodes[each] for each in devices if each in ledger.nodes),
        *ledger.voters.values(),
        *ledger.newest(SiteSettings).values(),
    )


def lapsed_rollback_target(data: bytes, ledger: Ledger, now: float) -> str:
    """Return why a new device would reject an older revision because of its signers, or ""."""
    new_device = replace(ledger, heads={}, releases={}, deployments={})
    verdict = judge(data, new_device, now, is_held=True)
    if isinstance(verdict, Refused) and verdict.reason in authority.LAPSED_KEY_REASONS:
        return verdict.problem.partition(";")[0]
    return ""


def countersign(data: bytes, signer: Signer) -> bytes:
    """Add a signature to a join token. Its creator's stays; earlier countersignatures do not."""
    sealed = envelope.decode(data)
    own = envelope.decode(envelope.sign(sealed.payload_type, sealed.body, [signer]))
    signatures = sealed.signatures[:1] + own.signatures
    return envelope.encode(structs.replace(sealed, signatures=signatures))


def accept_countersignature(verdict: Verdict, ledger: Ledger, now: float | None) -> Verdict:
    """Treat a known join token as new if a countersignature makes it verifiable again.

    A lapsed signature must remain on it, because that keeps the token from admitting more devices.
    ``now`` is None on replay.
    """
    if not (isinstance(verdict, Known) and isinstance(verdict.document, Voucher)):
        return verdict
    stream = verdict.document.stream
    is_needed = now is None or authority.lapsed_signers(ledger, stream, now)
    if not (is_needed and verdict.signers & ledger.signed.get(stream, frozenset())):
        return verdict
    as_new = judge(verdict.envelope, replace(ledger, heads={}), now)
    return as_new if isinstance(as_new, Accepted) else verdict
