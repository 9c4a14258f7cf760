"""Fetches the device and site documents of a removed or expired operator, and signs them again."""

import copy
from collections.abc import Mapping, Sequence

from msgspec import Struct
from msgspec.structs import replace

from edge import trust
from edge.ctl.fleet import leftovers
from edge.ctl.fleet.fleet import DEVICE_DOCUMENT_PREFIXES, Fleet
from edge.documents import Node, SiteSettings, Voters, Voucher
from edge.errors import ConfigError
from edge.trust import Accepted, Known, Ledger, Refused, authority, succession
from edge.trust.succession import DeviceDocument


class Review(Struct, frozen=True, kw_only=True):
    """The hub's documents, verified as if no operator had lapsed. A person must confirm them."""

    ledger: Ledger
    verdicts: Mapping[str, Accepted | Known]
    """The verified documents, by name."""

    def describe(self, document: DeviceDocument) -> str:
        """Return one line with everything that a signature on the document would confirm."""
        match document:
            case Voucher():
                names = ", ".join(leftovers.devices_of_token(self.ledger, document.id))
                return f"join token {document.id}, used by {names}: {_settings(document)}"
            case Node():
                device = f"{document.name} ({document.device})"
                return f"approval of {device}: {_settings(document)}, {document.scheduling}"
            case Voters():
                members = self.ledger.members
                voters = (members[e].member.name if e in members else e for e in document.voters)
                return f"voters of site {document.site}: {', '.join(voters)}"
            case SiteSettings():
                return f"settings of site {document.site}: DNS {'on' if document.dns else 'off'}"


def _settings(document: Voucher | Node) -> str:
    labels = (f"{key}={value}" for key, value in document.labels.items())
    scope = f"scope {document.scope}" if document.scope else "fleet-wide"
    return ", ".join((f"site {document.site}", *labels, scope))


def fetch_for_review(fleet: Fleet) -> Review:
    """Fetch the device and site documents, without changing what this machine trusts."""
    ledger, verdicts = copy.deepcopy(fleet.ledger), {}
    everyone = (replace(e, expires_at=authority.TIMESTAMP_MAX) for e in ledger.operators.values())
    ledger.trust = replace(fleet.trusted_keys, operators=tuple(everyone))
    for prefix in (*DEVICE_DOCUMENT_PREFIXES, "voters/", "site/"):
        for data in fleet.hub.list_signed_documents(prefix):
            verdict = trust.judge(data, ledger, fleet.now(), is_held=True)
            if not isinstance(verdict, Refused):
                ledger.record(verdict)
                verdicts[verdict.document.stream] = verdict
    ledger.trust = fleet.trusted_keys
    return Review(ledger=ledger, verdicts=verdicts)


def lapsed_operators(fleet: Fleet) -> tuple[str, ...]:
    """Return whose documents need a countersignature. The documents must have been fetched."""
    ledger = fetch_for_review(fleet).ledger if fleet.store.used_versions else fleet.ledger
    return tuple(sorted(succession.lapsed_documents(ledger, fleet.now())))


def sign_again(fleet: Fleet, review: Review, confirmed: Sequence[DeviceDocument]) -> None:
    """Submit the documents with this operator's signature. It is safe to repeat after a failure."""
    for document in confirmed:
        if isinstance(document, Node):  # another lapsed operator may have enrolled the device
            fleet.ledger.members[document.device] = review.ledger.members[document.device]
        fleet.ledger.record(review.verdicts[document.stream])
    next_version, now = fleet.store.next_document_version, fleet.now()
    versioned = (each for each in confirmed if not isinstance(each, Voucher))
    fleet.submit(*(replace(e, version=next_version(e.stream), issued_at=now) for e in versioned))
    # Tokens go last, because they make the hub resend everything that devices had rejected.
    tokens = (review.verdicts[e.stream].envelope for e in confirmed if isinstance(e, Voucher))
    signer = fleet.operator_key.signer
    results = fleet.hub.submit_signed_documents(succession.countersign(e, signer) for e in tokens)
    if any(each.result != "accepted" for each in results):
        advice = "upgrade edge-hub if it is older than 0.3.0, and run the command again"
        raise ConfigError(f"the hub did not store a countersigned join token; {advice}")
