"""Fetches the documents of a removed or expired operator, and signs them again."""

import copy
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import assert_never

from msgspec import Struct
from msgspec.structs import asdict, replace

from edge import trust
from edge.documents import (
    Control,
    Maintenance,
    Member,
    Node,
    Secret,
    SiteRecord,
    SiteStop,
    Tombstone,
    Voters,
    Voucher,
    codec,
    kinds,
)
from edge.documents.base import SettingsDocument
from edge.errors import ConfigError
from edge.rollout import opening_hours
from edge.sealing import Signer
from edge.tools.ctl.fleet import leftovers, rejections
from edge.tools.ctl.fleet.fleet import Fleet
from edge.tools.ctl.fleet.snapshot import DEVICE_DOCUMENT_PREFIXES
from edge.tools.ctl.output import tables
from edge.trust import (
    Accepted,
    Known,
    Ledger,
    Refused,
    approvals,
    authority,
    operator_rules,
    succession,
)
from edge.trust.succession import CountersignedDocument
from edge.util.text_utils import join_truncated, pluralise

REVIEWED_PREFIXES = (*DEVICE_DOCUMENT_PREFIXES, *kinds.SETTINGS_PREFIXES, "deployment/", "control/")
"""The documents that decide what needs a countersignature, in the order of verification."""
ALL_PREFIXES = REVIEWED_PREFIXES + tuple(
    prefix
    for prefix, kind in kinds.STORED_KINDS.items()
    if operator_rules.RULES.keys() & kind.types and not f"{prefix}/".startswith(REVIEWED_PREFIXES)
    if Secret not in kind.types
)
"""Those, and every other kind that operators sign, except secrets."""


class Review(Struct, frozen=True, kw_only=True):
    """The hub's documents, verified as if no operator had lapsed. A person must confirm them."""

    ledger: Ledger
    verdicts: Mapping[str, Accepted | Known]
    """The verified documents, by name."""
    missed_deletions: Mapping[str, Sequence[str]]
    """Deployment name → the devices that still have it, and reject its deletion."""
    open_tokens: frozenset[str] = frozenset()
    """The document names of the join tokens that will admit devices again."""

    def lapsed_documents(self, now: float) -> dict[str, list[CountersignedDocument]]:
        """Return the documents that need a countersignature, by the lapsed operator's name."""
        verdicts = (self.verdicts.get(f"deployment/{name}") for name in self.missed_deletions)
        deletions = (e.document for e in verdicts if e and isinstance(e.document, Tombstone))
        tokens = (each for each in self.ledger.vouchers.values() if each.stream in self.open_tokens)
        unused = (each for each in tokens if not leftovers.devices_of_token(self.ledger, each.id))
        return succession.lapsed_documents(self.ledger, now, (*unused, *deletions))

    def lapsed_documents_of(self, operator: str, now: float) -> list[CountersignedDocument]:
        """Return the documents of a removed or expired operator that need a countersignature.

        That includes other operators' join tokens that this operator had countersigned.
        """
        keys = {key for key, entry in self.ledger.operators.items() if entry.name == operator}
        return [
            document
            for name, documents in self.lapsed_documents(now).items()
            for document in documents
            if name == operator
            or (isinstance(document, Voucher) and keys & self.ledger.signed[document.stream])
        ]

    def manual_steps(self, operator: str, now: float) -> list[str]:
        """Return a remedy for each document of a lapsed operator that is never countersigned."""
        steps = set()
        for verdict in self.verdicts.values():
            document = verdict.document
            if isinstance(document, CountersignedDocument):
                continue
            is_theirs = succession.lapsed_operator(self.ledger, verdict.signers, now) == operator
            if is_theirs and not rejections.is_obsolete(document, {}, self.ledger, now):
                remedy = rejections.format_remedy(document, operator)
                steps.add(f"{rejections.format_title(document)}: {remedy}")
        return sorted(steps)

    def describe(self, document: CountersignedDocument) -> str:  # noqa: PLR0911 - one for each kind
        """Return one line with everything that a signature on the document would confirm."""
        match document:
            case Voucher():
                return self._describe_token(document)
            case Node():
                device = f"{document.name} ({document.device})"
                is_approval = approvals.newest_approval(self.ledger, document.device) is not None
                subject = "approval of" if is_approval else "settings of the unapproved device"
                return f"{subject} {device}: {_settings(document)}, {document.scheduling}"
            case Voters():
                members = self.ledger.members
                voters = (members[e].member.name if e in members else e for e in document.voters)
                return f"voters of site {document.site}: {', '.join(voters)}"
            case Maintenance():
                until = tables.format_time(document.until)
                return f"maintenance of site {document.site}: until {until}"
            case SiteStop():
                place = f"site {document.site}" if document.site else "all sites"
                return f"order for {document.name} at {place}: {document.summary}"
            case SiteRecord():
                return describe_site_records([document])
            case SettingsDocument():
                return _describe_settings(document)
            case Control():
                return f"rollout of {document.name}: {document.action} revision {document.target}"
            case Tombstone():
                devices = join_truncated(self.missed_deletions[document.name])
                return f"deletion of {document.name}, which is still on {devices}"
            case _:
                assert_never(document)

    def _describe_token(self, token: Voucher) -> str:
        users = leftovers.devices_of_token(self.ledger, token.id)
        if revoked := len(self.ledger.uses.get(token.id, ())) - len(users):
            users += (pluralise(revoked, "revoked device"),)
        usage = f"used by {', '.join(users)}" if users else "unused"
        line = f"join token {token.id}, {usage}: {_settings(token)}"
        if token.stream not in self.open_tokens:
            return line
        left = pluralise(token.uses - len(self.ledger.uses.get(token.id, ())), "more device")
        role = f" in place of {token.replaces}" if token.replaces else ""
        return f"{line}; admits {left}{role} until {tables.format_time(token.closes_at)}"


def describe_site_records(records: Sequence[SiteRecord]) -> str:
    """Return one line with the sites, and the distinct values of each of their settings."""
    settings: dict[str, set[str]] = {}
    for record in records:
        texts = list(record.texts.items())
        if record.hours:
            texts.append(("hours", opening_hours.format_hours(record.hours)))
        if record.is_removed:
            texts.append(("removed sites", record.site))
        for key, text in texts:
            settings.setdefault(key, set()).add(text)
    parts = (f"{key}: {join_truncated(sorted(texts))}" for key, texts in sorted(settings.items()))
    sites = join_truncated(sorted(each.site for each in records))
    subject = "record of site" if len(records) == 1 else "records of sites"
    return f"{subject} {sites} ({'; '.join(parts) or 'no settings'})"


def _describe_settings(document: SettingsDocument) -> str:
    values = []
    for name, value in asdict(document).items():
        if isinstance(value, bool):
            values.append(f"{name} {'on' if value else 'off'}")
        elif value not in ("", None, {}) and name not in {"fleet", "site", "version", "issued_at"}:
            values.append(f"{name} {value}")
    return f"settings of {document.stream.replace('/', ' ')}: {', '.join(values) or 'defaults'}"


def _settings(document: Voucher | Node) -> str:
    labels = (f"{key}={value}" for key, value in document.labels.items())
    scope = f"scope {document.scope}" if document.scope else "fleet-wide"
    return ", ".join((f"site {document.site}", *labels, scope))


def fetch_for_review(fleet: Fleet, prefixes: Iterable[str]) -> Review:
    """Fetch documents without changing what this machine trusts; none if no operator has lapsed."""
    if not succession.has_lapsed_operator(fleet.ledger, fleet.now()):
        return Review(ledger=fleet.ledger, verdicts={}, missed_deletions={})
    fleet.snapshot.restricted_keys()  # a rollout command can be for a deploy key's revision
    ledger = copy.deepcopy(fleet.ledger)
    verdicts = {}
    everyone = (replace(e, expires_at=authority.TIMESTAMP_MAX) for e in ledger.operators.values())
    ledger.trust = replace(fleet.trusted_keys, operators=tuple(everyone))
    for prefix in prefixes:
        for data in fleet.hub.list_signed_documents(prefix):
            verdict = trust.judge(data, ledger, fleet.now(), is_held=True)
            if not isinstance(verdict, Refused):
                ledger.record(verdict)
                verdicts[verdict.document.stream] = verdict
            elif verdict.reason == "revoked":
                member = codec.parse_unverified(data)
                if isinstance(member, Member) and ledger.is_revoked(member.device):
                    ledger.uses.setdefault(member.voucher, set()).add(member.device)
    ledger.trust = fleet.trusted_keys
    reported = ((e.name, e.held.items()) for e in fleet.snapshot.nodes() if e.state != "revoked")
    missed = succession.missed_deletions(ledger, reported, fleet.now())
    tokens = frozenset(each.stream for each in succession.adoptable_tokens(ledger, fleet.now()))
    return Review(ledger=ledger, verdicts=verdicts, missed_deletions=missed, open_tokens=tokens)


def complete_review(fleet: Fleet) -> Review:
    """Return a review for a caller that has fetched everything but the rollout commands.

    The documents are verified again only if this machine rejected one. `verdicts` is incomplete.
    """
    has_rejected = bool(fleet.store.used_versions)
    return fetch_for_review(fleet, REVIEWED_PREFIXES if has_rejected else ("control/",))


def is_deletion_unfinished(fleet: Fleet, name: str) -> bool:
    """Return whether a device still reports a deployment that was deleted."""
    stream = f"deployment/{name}"
    if not (fleet.ledger.head(stream) or stream in fleet.snapshot.rejected):
        return False
    if fleet.snapshot.replicas(name):
        return True
    return name in fetch_for_review(fleet, (stream,)).missed_deletions


def sign_again(
    fleet: Fleet, review: Review, operator: str, confirmed: Sequence[CountersignedDocument]
) -> bool:
    """Countersign the ``confirmed`` documents of the former ``operator``, and submit them.

    They are signed with this machine's key. It is safe to repeat after a failure. Returns False if
    the hub did not accept the countersigned join tokens, which then admit no more devices.
    """
    for document in confirmed:
        if isinstance(document, Node):  # another lapsed operator may have enrolled the device
            fleet.ledger.members[document.device] = review.ledger.members[document.device]
        fleet.ledger.record(review.verdicts[document.stream])
    next_version = fleet.store.next_document_version
    now = fleet.now()
    versioned = (
        _take_over_approval(each, review.ledger, operator) if isinstance(each, Node) else each
        for each in confirmed
        if not isinstance(each, Voucher)
    )
    fleet.submit(*(replace(e, version=next_version(e.stream), issued_at=now) for e in versioned))
    # Tokens go last, because they make the hub resend everything that devices had rejected.
    return _sign_tokens(fleet, review, [each for each in confirmed if isinstance(each, Voucher)])


def _sign_tokens(fleet: Fleet, review: Review, tokens: Sequence[Voucher]) -> bool:
    def submit(chosen: list[Voucher], sign: Callable[[bytes, Signer], bytes]) -> list[Voucher]:
        """Sign and submit join tokens; return those that the hub did not accept."""
        signer = fleet.operator_key.signer
        signed = [sign(review.verdicts[each.stream].envelope, signer) for each in chosen]
        results = fleet.hub.submit_signed_documents(signed)
        stored = {each.stream for each in results if each.result == "accepted"}
        return [each for each in chosen if each.stream not in stored]

    closed = [each for each in tokens if each.stream not in review.open_tokens]
    refused = submit([each for each in tokens if each not in closed], succession.adopt_token)
    for token in refused:
        advice = "countersign again with --keep-tokens"
        fleet.ui.print_message(f"warning: join token {token.id} admits no devices; {advice}")
        is_countersigned = len(review.verdicts[token.stream].signers) > 1
        if leftovers.devices_of_token(review.ledger, token.id) and not is_countersigned:
            closed.append(token)
    if submit(closed, succession.countersign):
        advice = "run the command again"
        raise ConfigError(f"the hub did not store a countersigned join token; {advice}")
    return not refused


def _take_over_approval(node: Node, ledger: Ledger, operator: str) -> Node:
    """Return a device's settings with the signer in the place of ``operator``, and of no other."""
    approval = approvals.newest_approval(ledger, node.device)
    if approval is None:
        return node.with_approval_mark(ledger.approval_marks.get(node.device, approvals.UNVERIFIED))
    others = frozenset(key for key in approval.keys if ledger.operators[key].name != operator)
    return node.with_approval_mark(approvals.encode_mark(others))
