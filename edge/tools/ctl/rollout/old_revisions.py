"""Fetches old revisions of a deployment from the hub, and verifies them.

The hub is not trusted. Each revision names its parent by digest, so the newest one,
which was verified on arrival, authenticates the whole chain, even if the old signing
keys were since removed. A revision outside the chain (the hub lost one in between) is
accepted only if its signers are still operators.
"""

from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import replace

from msgspec import structs

from edge import trust
from edge.api.deployments import Revision
from edge.api.nodes import ReplicaRow
from edge.documents import Deployment, Tombstone
from edge.documents.operator_signed import stop_stream
from edge.errors import RequestError, TrustError
from edge.names import matches_site
from edge.tools.ctl.fleet.fleet import Fleet
from edge.trust import Head, Ledger, Refused, grants

ZERO_DIGEST = "sha256:" + "0" * 64
RevisionDocument = Deployment | Tombstone


def fetch_revision(
    fleet: Fleet, newest: Deployment, number: int, rows: Iterable[Revision]
) -> Deployment:
    """Fetch an old revision; raise `TrustError` if it cannot be verified.

    ``rows`` is the hub's list of stored revisions.
    """
    fleet.snapshot.restricted_keys()
    between = sorted(row.version for row in rows if number <= row.version < newest.version)
    documents = (fleet.hub.revision(newest.name, each) for each in reversed(between))
    revision = verify_revision_chain(newest, documents, fleet.ledger, fleet.now())
    if not isinstance(revision, Deployment) or revision.version != number:
        problem = f"cannot trust revision {number} of {newest.name}"
        raise TrustError("wrong-version", f"{problem}: the hub returned a different revision")
    return revision


def fetch_history(fleet: Fleet, name: str, rows: Sequence[Revision]) -> Iterator[Deployment]:
    """Yield a deployment's revisions, newest first, as far back as they can be verified."""
    with suppress(RequestError, TrustError):
        revision = fleet.snapshot.deployment(name)
        for number in sorted((row.version for row in rows if not row.deleted), reverse=True):
            if revision is not None and number <= revision.version:
                revision = fetch_revision(fleet, revision, number, rows)
                yield revision


def fetch_signed_revisions(
    fleet: Fleet, name: str, rows: Iterable[Revision]
) -> Iterator[tuple[RevisionDocument, str]]:
    """Yield the revisions whose signatures are authentic, each with the names of its signers."""
    fleet.snapshot.trusted_keys()
    fleet.snapshot.restricted_keys()
    ledger = replace(fleet.ledger, heads={})
    names = {key: each.title for key, each in ledger.restricted_keys.items()}
    names |= {key: each.name for key, each in ledger.operators.items()}
    for row in rows:
        with suppress(RequestError):  # the hub has just dropped it
            verdict = trust.judge(fleet.hub.revision(name, row.version), ledger, None)
            if isinstance(verdict, Refused) or not isinstance(verdict.document, RevisionDocument):
                continue
            if (verdict.document.name, verdict.document.version) == (name, row.version):
                signers = sorted(names[each] for each in verdict.signers & names.keys())
                yield verdict.document, ", ".join(signers)


def fetch_running_fallback(
    fleet: Fleet, newest: Deployment | None, rows: Iterable[ReplicaRow]
) -> tuple[Deployment, ...]:
    """Return the revision to roll back to, if some replicas still run it.

    The result is empty if the hub no longer has that revision; a deploy preview works without it.
    """
    if newest is None or not newest.fallback:
        return ()
    old = newest.fallback
    if all(row.deployment != newest.name or row.revision != old for row in rows):
        return ()
    try:
        return (fetch_revision(fleet, newest, old, fleet.hub.revisions(newest.name)),)
    except RequestError, TrustError:
        return ()


def fetch_lagging(
    fleet: Fleet, newest: Deployment | None, rows: Iterable[ReplicaRow]
) -> Iterator[Deployment]:
    """Yield the old revisions that some replicas still run, except the rollback target.

    Unless sites can delay their updates, only assigned revisions count, such as that of a site that
    waits for its layout switch. A revision that cannot be loaded is skipped.
    """
    if newest is None:
        return
    own = [row for row in rows if row.deployment == newest.name]
    running = {row.wanted for row in own} | {row.revision for row in own if newest.lets_sites_wait}
    numbers = [each for each in running if 0 < each < newest.version and each != newest.fallback]
    stored = fleet.hub.revisions(newest.name) if numbers else ()
    revision = newest
    for number in sorted(numbers, reverse=True):
        with suppress(RequestError, TrustError):  # a deploy preview works without it
            revision = fetch_revision(fleet, revision, number, stored)
            yield revision


def fetch_held(fleet: Fleet, newest: Deployment) -> Iterator[Deployment]:
    """Yield the old revisions on which sites are held, each limited to the sites that run it.

    A revision that cannot be loaded is skipped.
    """
    holds = fleet.snapshot.documents(stop_stream(newest.name, "")).holds.get(newest.name, {})
    numbers = set(holds.values()) - {newest.version}
    stored = fleet.hub.revisions(newest.name) if numbers else ()
    for number in sorted(numbers):
        with suppress(RequestError, TrustError):
            revision = fetch_revision(fleet, newest, number, stored)
            held = [site for site, each in holds.items() if each == number]
            workloads = tuple(
                structs.replace(workload, sites=sites)
                for workload in revision.workloads
                if (sites := tuple(e for e in held if matches_site(workload.sites, e)))
            )
            yield structs.replace(revision, workloads=workloads)


def verify_ancestor(
    data: bytes, child: RevisionDocument, ledger: Ledger, now: float | None = None
) -> RevisionDocument:
    """Verify that ``data`` is the signed revision before ``child``; raise `TrustError` if not.

    With ``now`` (epoch seconds), any earlier revision is accepted if its signers are still
    operators.
    """
    verdict = trust.judge(data, _reset_history(ledger, child), now, is_held=True)
    if isinstance(verdict, Refused):
        problem = f"cannot trust an old revision of {child.name}: {verdict.problem}"
        raise TrustError(verdict.reason, problem)
    document = verdict.document
    if not isinstance(document, RevisionDocument) or document.stream != child.stream:
        raise _chain_error(child, "the hub returned another document")
    if document.version >= child.version:
        raise _chain_error(child, f"the hub returned revision {document.version} instead")
    if now is None and verdict.digest != child.parent:
        raise _chain_error(child, "the hub returned a revision with the wrong digest")
    if now is None and not _may_be_parent(document, verdict.signers, child):
        raise _chain_error(child, "the release does not follow the revision of its grant")
    return document


def _may_be_parent(
    parent: RevisionDocument, signers: frozenset[str], child: RevisionDocument
) -> bool:
    """Return False if a deploy key names a parent from outside its grant, to vouch for it."""
    if not (isinstance(child, Deployment) and grants.is_release(child)):
        return True
    return (
        isinstance(parent, Deployment)
        and parent.grant == child.grant
        and grants.authorising_keys(parent, signers) == grants.authorising_keys(child, frozenset())
    )


def verify_revision_chain(
    newest: Deployment, documents: Iterable[bytes], ledger: Ledger, now: float
) -> RevisionDocument:
    """Verify a chain of older revisions, given newest first, and return the oldest.

    Raises `TrustError` if neither the parent digests nor a current operator's signature
    authenticate it.
    """
    revision: RevisionDocument = newest
    last = b""
    is_chained = True
    for last in documents:
        try:
            revision = verify_ancestor(last, revision, ledger) if is_chained else revision
        except TrustError:
            is_chained = False
    return revision if is_chained else verify_ancestor(last, newest, ledger, now)


def _reset_history(ledger: Ledger, child: RevisionDocument) -> Ledger:
    """Return a copy of the verified document store that forgets this deployment's revision number.

    Otherwise every old revision would be rejected as a replay. The deployment's owner is kept.
    """
    head = ledger.head(child.stream)
    owned = Head(counter=(0,), digest=ZERO_DIGEST, scope=head.scope if head else "")
    return replace(ledger, heads={**ledger.heads, child.stream: owned})


def _chain_error(child: RevisionDocument, why: str) -> TrustError:
    problem = f"cannot trust the parent of {child.name} revision {child.version}: {why}"
    return TrustError("not-of-this-line", problem)


def fetch_unverified_revision(fleet: Fleet, name: str, number: int) -> Deployment | None:
    """Return an old revision for comparisons only, or None if the hub has no authentic one."""
    rows = [row for row in fleet.hub.revisions(name) if row.version == number]
    signed = fetch_signed_revisions(fleet, name, rows)
    return next((each for each, _ in signed if isinstance(each, Deployment)), None)


def fetch_for_comparison(fleet: Fleet, newest: Deployment, number: int) -> Deployment | None:
    """Like `fetch_unverified_revision`, but ``number`` may be that of the newest revision."""
    if number == newest.version:
        return newest
    return fetch_unverified_revision(fleet, newest.name, number)
