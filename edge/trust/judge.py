"""The single entry point for verifying signed documents.

Each kind of document has one rule; a kind without a rule is rejected. Documents that
were accepted before are replayed with ``now`` None: nothing expires, and former keys
still count. Never do that for received documents, or a removed operator would count.

A program that learns what is already running (a restored hub, an operator's machine)
passes ``is_held``, because the host access rules may be newer than the workload. A
program that is about to run it for the first time never does.
"""

from collections.abc import Mapping
from types import MappingProxyType

from edge import documents, envelope
from edge.documents import Document
from edge.errors import WireError
from edge.trust import device_rules, operator_rules, root_rules, versions
from edge.trust.ledger import Ledger
from edge.trust.rule_input import VerificationInput, VerificationRule
from edge.trust.verdict import Accepted, Known, Refused, Verdict

CLOCK_SKEW_MAX = 86_400.0
"""Seconds that a signer's clock may be ahead: enough for any time zone taken as UTC."""
RULES: Mapping[type[Document], VerificationRule] = MappingProxyType(
    {documents.Trust: root_rules.verify_trust, **operator_rules.RULES, **device_rules.RULES}
)


def judge(data: bytes, ledger: Ledger, now: float | None, *, is_held: bool = False) -> Verdict:
    """Verify a signed document: signature, authority, version and expiry.

    ``now`` is in epoch seconds, or None on replay. ``is_held`` means that the sender
    accepted the document earlier and is not asking to run it.
    """
    try:
        payload_type, body, signers = envelope.opened(data)
        if not signers:
            problem = "it has no valid signature"
            return Refused(reason="unsigned", problem=problem)
        document = documents.parse(payload_type, body)
    except WireError as error:
        return Refused(reason="malformed", problem=str(error))
    claim = VerificationInput(
        document=document,
        digest=envelope.digest(payload_type, body),
        signers=signers,
        ledger=ledger,
        now=now,
        is_held=is_held,
    )
    return _verify(claim, data)


def _verify(claim: VerificationInput, data: bytes) -> Verdict:
    kind = documents.kind_of(type(claim.document))
    refused = _refusal(claim)
    if refused is not None:
        return Refused(reason=refused.reason, problem=refused.problem, kind=kind)
    head = claim.ledger.head(claim.document.stream)
    if head is not None and head.digest == claim.digest:
        return Known(
            document=claim.document, digest=claim.digest, envelope=data, signers=claim.signers
        )
    return Accepted(
        document=claim.document, digest=claim.digest, envelope=data, signers=claim.signers
    )


def _refusal(claim: VerificationInput) -> Refused | None:
    document, ledger = claim.document, claim.ledger
    if document.fleet != ledger.fleet:
        problem = f"it is for fleet {document.fleet!r}, this is {ledger.fleet!r}"
        return Refused(reason="wrong-fleet", problem=problem)
    rule = RULES.get(type(document))
    if rule is None:
        return Refused(reason="wrong-kind", problem="it is not valid on its own")
    refused = rule(claim) or _future_dated(claim)
    if refused is not None:
        return refused
    head = ledger.head(document.stream)
    if head is None and claim.now is None:
        return None  # from local storage: it got here in steps within the limit
    return versions.check_version(document, claim.digest, head)


def _future_dated(claim: VerificationInput) -> Refused | None:
    """Reject future dates, which would permanently raise the fleet's time floor.

    The hub and edgectl know the time, and stop such documents from spreading. A
    device's clock may show any year after a boot, so devices skip this check.
    """
    ahead = claim.issued_at - claim.time
    if claim.ledger.me or claim.was_accepted or ahead <= CLOCK_SKEW_MAX:
        return None
    problem = (
        f"it was signed {ahead / CLOCK_SKEW_MAX:.0f} days ahead of this clock; "
        "set the signer's clock, or this one, and sign it again"
    )
    return Refused(reason="future-dated", problem=problem)
