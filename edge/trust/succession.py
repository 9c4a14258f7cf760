"""Rules for taking over the devices of an operator who was removed or has expired (lapsed).

A newly set up device or `edgectl` rejects what such an operator signed, and so does not recognise
the devices that they enrolled. A device that was offline rejects the deletions and rollout commands
that it missed. A current operator must therefore sign those documents again.

Most are signed as a new version. Two kinds keep their content, and only get new signatures:

- Join tokens, because enrolment records refer to a token's only version for ever.
- Secrets, because a new version would restart containers.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from functools import cache

from msgspec import structs

from edge import envelope
from edge.documents import Control, Node, Secret, Tombstone, Voucher, kinds
from edge.documents.base import SettingsDocument
from edge.sealing import Signer
from edge.trust import approvals, authority, operator_rules
from edge.trust.judge import judge
from edge.trust.ledger import Ledger
from edge.trust.rule_input import VerificationInput
from edge.trust.verdict import Accepted, Known, Refused
from edge.util.text_utils import without_advice

ADOPTION_TYPE = f"{envelope.TYPE_PREFIX}token-adoption.v1+json"
CountersignedDocument = Voucher | Node | SettingsDocument | Control | Tombstone
"""The kinds that a person can check from one line. The others hold code, secrets or credentials."""
DeviceVersions = Iterable[tuple[str, Iterable[tuple[str, int]]]]
"""Each device's name, with the names and versions of the documents that it reports."""


def lapsed_documents(
    ledger: Ledger, now: float, others: Iterable[Tombstone | Voucher] = ()
) -> dict[str, list[CountersignedDocument]]:
    """Return the documents in use whose signer was removed or has expired, by the signer's name.

    They need a current operator's countersignature. Deletions and unused join tokens do not count
    as in use; pass any that should be checked too in ``others``.
    """

    @cache  # thousands of devices share a few signers
    def lapsed_signer(signers: frozenset[str]) -> str:
        return lapsed_operator(ledger, signers, now)

    lapsed: dict[str, list[CountersignedDocument]] = {}
    if not has_lapsed_operator(ledger, now):
        return lapsed
    for document in (*_documents_in_use(ledger, now), *others):
        name = lapsed_signer(ledger.signed.get(document.stream, frozenset()))
        if not name and isinstance(document, Node):
            name = _removed_approver(ledger, document.device)
        if name:
            lapsed.setdefault(name, []).append(document)
    return lapsed


def has_lapsed_operator(ledger: Ledger, now: float) -> bool:
    """Return whether any key that the fleet ever trusted can no longer sign alone."""
    return any(lapsed_operator(ledger, frozenset({key}), now) for key in ledger.operators)


def lapsed_operator(ledger: Ledger, signers: frozenset[str], now: float) -> str:
    """Return the operator whose lapse makes new machines reject these signers, or ""."""
    if not isinstance(authority.verified_signing_operators(ledger, signers, now), Refused):
        return ""
    return min((ledger.operators[k].name for k in signers & ledger.operators.keys()), default="")


def missed_deletions(
    ledger: Ledger, reported: DeviceVersions, now: float
) -> Mapping[str, Sequence[str]]:
    """Return deployment name → the devices that still have it, and reject its deletion."""
    deletions = _lapsed_deletions(ledger, now) if has_lapsed_operator(ledger, now) else {}
    if not deletions:  # the hub asks every few seconds, and the reports are large
        return {}
    missed: dict[str, set[str]] = {}
    for device, versions in reported:
        for stream, version in versions:
            if stream in deletions and (version,) < ledger.heads[stream].counter:
                missed.setdefault(deletions[stream], set()).add(device)
    return {name: sorted(devices) for name, devices in sorted(missed.items())}


def _lapsed_deletions(ledger: Ledger, now: float) -> dict[str, str]:
    """Return document name → deployment name for the deletions of lapsed operators."""
    deletions = {f"deployment/{name}": name for name in ledger.deleted_at}
    signers = {ledger.signed[each] for each in deletions if each in ledger.signed}
    lapsed = {each for each in signers if lapsed_operator(ledger, each, now)}
    return {each: name for each, name in deletions.items() if ledger.signed.get(each) in lapsed}


def _removed_approver(ledger: Ledger, device: str) -> str:
    """Return a removed operator on whom a device's restated approval depends, or ""."""
    if device not in ledger.approval_marks:
        return ""
    restated = approvals.newest_approval(ledger, device)
    removed = restated.removed_keys(ledger) if restated else ()
    return min((ledger.operators[key].name for key in removed), default="")


def _documents_in_use(ledger: Ledger, now: float) -> Iterator[CountersignedDocument]:
    devices = [each for each in ledger.members if not ledger.is_revoked(each)]
    tokens = {ledger.members[each].member.voucher for each in devices}
    yield from (each for each in ledger.vouchers.values() if each.id in tokens)
    yield from (ledger.nodes[each] for each in devices if each in ledger.nodes)
    for shape in kinds.STORED_DOCUMENT_TYPES:
        if issubclass(shape, SettingsDocument):
            yield from (each for each in ledger.newest(shape).values() if each.is_in_force(now))
    for name, command in ledger.controls.items():
        if name in ledger.deployments and ledger.deployments[name].version == command.target:
            yield command


def lapsed_rollback_target(data: bytes, ledger: Ledger, now: float) -> str:
    """Return why a new device would reject an older revision because of its signers, or ""."""
    new_device = replace(ledger, heads={}, releases={}, deployments={})
    verdict = judge(data, new_device, now, is_held=True)
    if isinstance(verdict, Refused) and verdict.reason in authority.LAPSED_KEY_REASONS:
        return without_advice(verdict.problem)
    return ""


def countersign(data: bytes, signer: Signer) -> bytes:
    """Add a signature to a join token. Its creator's stays; earlier countersignatures do not."""
    sealed = envelope.decode(data)
    own = envelope.decode(envelope.sign(sealed.payload_type, sealed.body, [signer]))
    signatures = sealed.signatures[:1] + own.signatures
    return envelope.encode(structs.replace(sealed, signatures=signatures))


def adopt_token(data: bytes, signer: Signer) -> bytes:
    """Replace a join token's signatures with the signer's, so that it admits devices again.

    The signer adds a second signature, of type `ADOPTION_TYPE`, which states that intent. Without
    it, anyone could make a merely countersigned token admit devices, by removing its creator's
    signature. The ordinary verification of every release ignores the second signature.
    """
    sealed = envelope.decode(data)
    own = envelope.decode(envelope.sign(sealed.payload_type, sealed.body, [signer]))
    intent = envelope.decode(envelope.sign(ADOPTION_TYPE, sealed.body, [signer]))
    return envelope.encode(structs.replace(sealed, signatures=own.signatures + intent.signatures))


def is_adoption(data: bytes) -> bool:
    """Return whether a join token was signed again by `adopt_token`, to admit devices again."""
    sealed = envelope.decode(data)
    intent = structs.replace(sealed, payload_type=ADOPTION_TYPE)
    return envelope.signers(intent) == envelope.signers(sealed)


def unspent_tokens(ledger: Ledger, now: float) -> Iterator[Voucher]:
    """Yield the join tokens that are neither used up, expired nor revoked."""
    for token in ledger.vouchers.values():
        has_uses = len(ledger.uses.get(token.id, ())) < token.uses
        if has_uses and now < token.closes_at and token.id not in ledger.closed:
            yield token


def adoptable_tokens(ledger: Ledger, now: float) -> Iterator[Voucher]:
    """Yield the join tokens that are unusable only because their signer is removed or expired."""
    for token in unspent_tokens(ledger, now):
        signers = ledger.signed.get(token.stream, frozenset())
        if len(signers) == 1 and lapsed_operator(ledger, signers, now):
            yield token


def closed_tokens(ledger: Ledger, operator: str, now: float) -> Iterator[Voucher]:
    """Yield the countersigned join tokens that still cannot enrol devices because of ``operator``.

    That operator was removed or has expired, and a token enrols no devices while it carries their
    signature. Tokens that are used up, expired or revoked are left out.
    """
    for token in unspent_tokens(ledger, now):
        signers = ledger.signed.get(token.stream, frozenset())
        if len(signers) > 1 and _lapsed_names(ledger, signers, now) == [operator]:
            yield token


def _lapsed_names(ledger: Ledger, signers: frozenset[str], now: float) -> list[str]:
    return sorted(filter(None, (lapsed_operator(ledger, frozenset({e}), now) for e in signers)))


def is_valid_as_new(
    document: Voucher | Secret, signers: frozenset[str], ledger: Ledger, now: float
) -> bool:
    """Return whether a join token or secret with these signers would be accepted if it were new.

    That is how a newly set up device or `edgectl` sees it, which has no earlier copy to rely on.
    """
    context = VerificationInput(
        document=document, digest="unseen", signers=signers, ledger=ledger, now=now
    )
    return operator_rules.RULES[type(document)](context) is None


def accept_countersignature(
    verdict: Known, stored: bytes, ledger: Ledger, now: float | None
) -> Accepted | Known:
    """Decide whether a countersigned join token or secret replaces the copy that is stored.

    ``verdict`` has the received copy, whose content is already known. ``stored`` is the stored copy
    with its signatures. The result is `Accepted` if the new signatures make the document valid once
    more, and otherwise `Known`, which keeps the stored copy.

    ``now`` is None while documents are reloaded from storage, which skips the checks that depend on
    time.
    """
    document = verdict.document
    if not isinstance(document, Voucher | Secret) or verdict.envelope == stored:
        return verdict
    before = envelope.signers(envelope.decode(stored))
    unchanged = structs.replace(verdict, envelope=stored, signers=before)
    is_adopted = isinstance(document, Voucher) and is_adoption(verdict.envelope)
    if now is not None:
        is_reopened = is_adopted and bool(_lapsed_names(ledger, before, now))
        is_needed = is_reopened or not is_valid_as_new(document, before, ledger, now)
        if not (is_needed and is_valid_as_new(document, verdict.signers, ledger, now)):
            return unchanged
    # A lapsed signature that remains on a token keeps it from admitting more devices.
    if isinstance(document, Voucher) and not (is_adopted or verdict.signers & before):
        return unchanged
    return Accepted(
        document=document, digest=verdict.digest, envelope=verdict.envelope, signers=verdict.signers
    )
