"""Rules for taking over the devices of an operator who was removed or has expired (lapsed).

A new machine rejects what such an operator signed, and so does not recognise the older devices.
A device that was offline rejects the deletions and rollout commands that it missed. Most of these
documents can be signed again as new versions. A join token has only one version, and enrolment
records refer to it for ever, so it gets a countersignature instead.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from functools import cache

from msgspec import structs

from edge import envelope
from edge.documents import Control, Node, Tombstone, Voucher, kinds
from edge.documents.base import SettingsDocument
from edge.sealing import Signer
from edge.text_utils import without_advice
from edge.trust import approvals, authority
from edge.trust.judge import judge
from edge.trust.ledger import Ledger
from edge.trust.verdict import Accepted, Known, Refused, Verdict

CountersignedDocument = Voucher | Node | SettingsDocument | Control | Tombstone
"""The kinds that a person can check from one line. The others hold code, secrets or credentials."""
DeviceVersions = Iterable[tuple[str, Iterable[tuple[str, int]]]]
"""Each device's name, with the names and versions of the documents that it reports."""


def lapsed_documents(
    ledger: Ledger, now: float, deletions: Iterable[Tombstone] = ()
) -> dict[str, list[CountersignedDocument]]:
    """Return the documents in use that need a countersignature, by the lapsed operator's name.

    Of a fleet's many deletions, only ``deletions`` are checked: see `missed_deletions`.
    """

    @cache  # thousands of devices share a few signers
    def lapsed_signer(signers: frozenset[str]) -> str:
        return lapsed_operator(ledger, signers, now)

    lapsed: dict[str, list[CountersignedDocument]] = {}
    if not has_lapsed_operator(ledger, now):
        return lapsed
    for document in (*_documents_in_use(ledger, now), *deletions):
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
