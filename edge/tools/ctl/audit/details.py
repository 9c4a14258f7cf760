"""Summarises a signed document in one line. A kind without a summary is listed all the same."""

from collections.abc import Iterator, Sequence

from edge import documents
from edge.documents import Document, Operator, Trust, stored_copies
from edge.tools.ctl.output import tables
from edge.trust import grants
from edge.util.text_utils import join_truncated, pluralise


def describe_document(document: Document, chain: Sequence[Trust]) -> str:
    parts = (
        *(_key_changes(document, chain) if isinstance(document, Trust) else _summarise(document)),
        "copy for Tutti 0.2.0" if stored_copies.is_copy(document) else "",
        getattr(document, "note", ""),
    )
    return "; ".join(filter(None, parts))


def _summarise(document: Document) -> Iterator[str]:  # noqa: C901, PLR0912 - one for each kind
    match document:
        case documents.Deployment():
            images = grants.target_images(document.workloads).values()
            names = (f"{e.reference}:{e.tag}" if e.tag else e.reference for e in images)
            yield join_truncated(dict.fromkeys(names))
            yield f"scope {document.scope}" if document.scope else ""
            held = (f"{site} on revision {number}" for site, number in document.held_sites.items())
            yield f"holds {join_truncated(held)}" if document.held_sites else ""
        case documents.RestrictedKeys():
            titles = (each.title for each in reversed(document.keys) if not each.is_removed)
            yield f"listed now: {join_truncated(titles) or 'no key'}"
        case documents.Tombstone() | documents.Secret(is_removed=True):
            yield "deleted"
        case documents.Control(emergency=emergency) if emergency:
            yield f"{document.action} revision {document.target}"
            yield "--now" if emergency.revision else ""
            yield f"--now for {join_truncated(emergency.secrets)}" if emergency.secrets else ""
        case documents.Control() | documents.Upgrade():
            yield f"{document.action} revision {document.target}"
        case documents.Node():
            yield f"{document.scheduling} at site {document.site}"
            yield tables.format_labels(document.labels)
            yield "" if document.approval_mark is None else "approval unchanged"
        case documents.Voucher():
            yield f"join token for {pluralise(document.uses, 'device')} at site {document.site}"
        case documents.Revocation():
            yield f"revoked so far: {join_truncated((*document.devices, *document.vouchers))}"
        case documents.Maintenance():
            yield f"until {tables.format_time(document.until)}"
        case documents.SiteNetwork():
            yield f"floating address {document.address or 'off'}"
            seconds = document.failure_timeout
            yield f"failure timeout {seconds:g}s" if seconds else "automatic failure timeout"
        case documents.SiteRecord():
            yield "removed" if document.is_removed else document.timezone
            yield f"values {join_truncated(sorted(document.values))}" if document.values else ""
        case documents.SiteStop():
            yield document.summary
        case documents.Integration():
            yield "enabled" if document.is_on else "disabled"


def _key_changes(trust: Trust, chain: Sequence[Trust]) -> Iterator[str]:
    previous = next((each for each in reversed(chain) if each.version < trust.version), None)
    before = {each.name: each for each in previous.operators} if previous else {}
    after = {each.name: each for each in trust.operators}
    for name in sorted(before | after):
        if name not in after:
            yield f"removed operator {name}"
        elif before.get(name) != after[name]:
            yield _describe_operator_change(before.get(name), after[name])
    if previous and previous.hubs != trust.hubs:
        yield f"hub {join_truncated(each.url for each in trust.hubs)}"
    if previous and previous.root != trust.root:
        yield "changed the root keys"


def _describe_operator_change(old: Operator | None, new: Operator) -> str:
    scope = tables.format_permission_scope(new.scope) or "whole fleet"
    if old is None:
        return f"added operator {new.name} ({scope})"
    changes = (
        "new key" if (old.key, old.seal) != (new.key, new.seal) else "",
        f"now {scope}" if old.scope != new.scope else "",
        f"until {tables.format_time(new.expires_at)}",
    )
    return f"changed operator {new.name} ({', '.join(filter(None, changes))})"
