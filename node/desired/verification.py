"""Verifies each signed document in a message from the hub.

The broker and the hub may send anything, in any order, any number of times. Accepted documents are
added at once to the `Ledger`, the in-memory set of verified documents. The caller must save them
before acting, and reload the `Ledger` from disk if saving fails.

Other devices' status reports show whether a rollout is healthy. Those reports, and their
signers' enrolment records and join tokens, are trusted for one message only, because storing them
would fill the disk.

An older deployment revision is refused, unless the newest revision names it as its rollback
target, or the site still runs it. It is then saved to disk, but does not replace the newest one.
"""

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import replace

from msgspec import Struct, field

from edge import documents, envelope
from edge.documents import (
    Deployment,
    Document,
    Member,
    Report,
    SiteStop,
    Voucher,
    codec,
    kinds,
    schemas,
)
from edge.documents.operator_signed import ALL_SITES
from edge.errors import WireError
from edge.model import ReplicaStatus
from edge.trust import Accepted, Head, Known, Ledger, Refused, Verdict, authority, judge
from node.device.kept_revisions import old_revisions_at_site

REPORT_PAYLOAD_TYPE_PREFIX = f"{envelope.TYPE_PREFIX}{documents.kind_of(Report)}.v".encode()
UNSTORED_DOCUMENT_TYPES: tuple[type[Document], ...] = (Report, Member, Voucher)
"""Document kinds that are verified but not stored, if the message contains status reports."""


class VerifiedDocuments(Struct, frozen=True, kw_only=True):
    """The signed documents of one hub message, sorted into new, already known and refused."""

    accepted: tuple[Accepted, ...] = ()
    known: tuple[Known, ...] = ()
    refused: tuple[Refused, ...] = ()
    rollback_targets: tuple[Accepted, ...] = ()
    """Older revisions needed for rollback; they are stored but do not replace the newest."""
    evidence: tuple[Report, ...] = ()
    """Other devices' signed status reports, which show a rollout's health; never stored."""
    sites: Mapping[str, str] = {}
    """The signed site of each device whose enrolment record came with those reports, by name."""


class DocumentVerifier(Struct, kw_only=True):
    """Verifies incoming signed documents, and counts the rejections by document kind and reason."""

    ledger: Ledger
    refusals: Counter[str] = field(default_factory=Counter)
    local_check: Callable[[Document], Refused | None] = lambda _: None
    """Returns a refusal if a new document is not allowed on this particular device."""
    rejected_revisions: dict[tuple[str, int], str] = field(default_factory=dict)
    """(Deployment name, revision) → why `local_check` rejected that revision."""
    expects_late_documents: bool = True
    """Whether the broker may still deliver what an offline bundle has since replaced."""
    schema_limit: int = 0
    """On trial, the newest schema that the rollback target can read; 0 for no limit."""
    _unverified_stops: set[str] = field(default_factory=set)
    """The names of the stop orders that were rejected, because their signer's key has lapsed."""

    def receive(self, payload: bytes, now: float) -> VerifiedDocuments:
        """Verify every signed document in a message; ``now`` is seconds since the epoch."""
        if not payload:
            return VerifiedDocuments()  # a cleared retained topic
        try:
            envelopes = envelope.unbundle(payload)
        except WireError as error:
            malformed = Refused(reason="malformed", problem=str(error))
            self.count_rejection(malformed)
            return VerifiedDocuments(refused=(malformed,))
        transient = UNSTORED_DOCUMENT_TYPES if REPORT_PAYLOAD_TYPE_PREFIX in payload else ()
        verdicts = list(self._verify_all(envelopes, now, transient))
        refused = _noteworthy(verdicts)
        if self.expects_late_documents and self.ledger.assignment and self.ledger.assignment.ahead:
            late = {("assignment", "rolled-back"), ("plan", "rolled-back")}
            refused = tuple(each for each in refused if (each.kind, each.reason) not in late)
        for each in refused:
            self.count_rejection(each)
        accepted = [each for each in verdicts if isinstance(each, Accepted)]
        known = [each for each in verdicts if isinstance(each, Known)]
        older = [each for each in accepted if self._is_old_revision_needed(each.document)]
        unstored = [each for each in accepted if isinstance(each.document, transient)]
        return VerifiedDocuments(
            accepted=tuple(e for e in accepted if e not in (*older, *unstored)),
            rollback_targets=tuple(older),
            known=tuple(each for each in known if not isinstance(each.document, transient)),
            refused=refused,
            evidence=tuple(e.document for e in accepted if isinstance(e.document, Report)),
            sites=self._signed_sites([e.document for e in accepted + known]) if transient else {},
        )

    def _signed_sites(self, verified: list[Document]) -> dict[str, str]:
        """Return device name → site, for each enrolment record among the ``verified`` documents.

        If the ledger does not know a device's site, the site in the device's join token is used.
        """
        tokens = {each.id: each.site for each in verified if isinstance(each, Voucher)}
        members = (each for each in verified if isinstance(each, Member))
        return {e.name: self.ledger.site_of(e.device) or tokens.get(e.voucher, "") for e in members}

    def count_rejection(self, refused: Refused) -> None:
        """Count a rejected document or replica assignment in this device's statistics."""
        self.refusals[f"{refused.kind or 'message'}: {refused.reason}"] += 1

    def rejected_statuses(self, statuses: Iterable[ReplicaStatus]) -> tuple[ReplicaStatus, ...]:
        """Return a failed status for each assigned replica that was rejected locally.

        Replicas already in ``statuses`` are skipped. Without this, the operator would not
        learn why one device refuses a revision that all others accept.
        """
        reported = {each.slot for each in statuses}
        return tuple(
            ReplicaStatus(
                slot=each.slot,
                deployment=each.deployment,
                workload=each.workload,
                version=each.version,
                term=each.term,
                state="failed",
                reason=self.rejected_revisions[each.deployment, each.version],
            )
            for each in self.ledger.assigned_replicas
            if (each.deployment, each.version) in self.rejected_revisions
            and each.slot not in reported
        )

    def _verify_all(
        self, envelopes: Iterable[bytes], now: float, transient: tuple[type[Document], ...]
    ) -> Iterator[Verdict]:
        """Yield each document's verification result; ``transient`` kinds are not remembered."""
        scratch: Ledger | None = None
        for data in envelopes:
            verdict = judge(data, self.ledger, now)
            if _is_one_of(verdict, transient):
                scratch = scratch or _scratch_ledger(self.ledger)
                verdict = judge(data, scratch, now)
            verdict = self._allow_old_revision(self._check_kind(verdict), data, now)
            verdict = self._check_locally(self._check_stop(verdict, data))
            if isinstance(verdict, Accepted) and not self._is_old_revision_needed(verdict.document):
                is_transient = isinstance(verdict.document, transient)
                (scratch if scratch and is_transient else self.ledger).record(verdict)
            yield verdict

    def _check_kind(self, verdict: Verdict) -> Verdict:
        if isinstance(verdict, Refused) or self._is_allowed_kind(verdict):
            return verdict
        kind = documents.kind_of(type(verdict.document))
        problem = f"devices do not accept incoming documents of kind {kind}"
        return Refused(reason="wrong-kind", problem=problem, kind=kind)

    def _check_stop(self, verdict: Verdict, data: bytes) -> Verdict:
        """Refuse a new deployment if the order that stops it at this site cannot be verified.

        That happens if the order's key was removed or has expired. The deployment would otherwise
        start although it was stopped, so it is refused until an operator countersigns the order.
        Senders put the order first, so it is already known here. A forged order can only block the
        deployment, which its sender could also do by withholding it.
        """
        if isinstance(verdict, Refused):
            if verdict.kind == "stop" and verdict.reason in authority.LAPSED_KEY_REASONS:
                self._record_stop(codec.parse_unverified(data), is_verified=False)
            return verdict
        document = verdict.document
        self._record_stop(document, is_verified=True)
        if not isinstance(document, Deployment) or document.name in self.ledger.deployments:
            return verdict
        if document.name not in map(kinds.stream_deployment, self._unverified_stops):
            return verdict
        cause = f"{document.name} is stopped or held by a key that was removed or has expired"
        problem = f"{cause}; run `edgectl operator countersign`"
        self.rejected_revisions[document.name, document.version] = problem
        return Refused(reason="not-authorised", problem=problem, kind="deployment")

    def _record_stop(self, stop: Document, *, is_verified: bool) -> None:
        own_site = self.ledger.site_of(self.ledger.me)
        if not isinstance(stop, SiteStop) or stop.site not in {own_site, ALL_SITES}:
            return
        if is_verified:
            self._unverified_stops.discard(stop.stream)
        elif stop.held_at or (stop.workloads and not stop.until):
            self._unverified_stops.add(stop.stream)

    def _check_locally(self, verdict: Verdict) -> Verdict:
        """Run this device's own checks on a new document; known ones are not checked again."""
        if not isinstance(verdict, Accepted):
            return verdict
        document = verdict.document
        kind = documents.kind_of(type(document))
        is_limited = self.schema_limit and not isinstance(document, Report)
        if is_limited and schemas.required_schema(document)[0] > self.schema_limit:
            problem = f"the {kind} is too new to be stored until this device's upgrade is committed"
            return Refused(reason="not-stored", problem=problem, kind=kind)
        if (refused := self.local_check(document)) is None:
            return verdict
        if isinstance(document, Deployment):
            self.rejected_revisions[document.name, document.version] = refused.problem
        return Refused(reason=refused.reason, problem=refused.problem, kind=kind)

    def _allow_old_revision(self, verdict: Verdict, data: bytes, now: float) -> Verdict:
        """Accept a revision that was rejected as outdated, if a rollback or takeover needs it."""
        cause = (verdict.kind, verdict.reason) if isinstance(verdict, Refused) else ()
        if cause != ("deployment", "rolled-back"):
            return verdict
        again = judge(data, _ledger_before_rollbacks(self.ledger), now)
        is_named = isinstance(again, Accepted) and self._is_old_revision_needed(again.document)
        return again if is_named else verdict

    def _is_old_revision_needed(self, document: Document) -> bool:
        """Return whether a document is an older revision that this device must still accept.

        It must if that is the rollback target, or if the site runs it.
        """
        if not isinstance(document, Deployment):
            return False
        newest = self.ledger.deployments.get(document.name)
        if newest is None or document.version >= newest.version:
            return False
        in_use = old_revisions_at_site(self.ledger)
        return document.version == newest.fallback or (document.name, document.version) in in_use

    def _is_allowed_kind(self, verdict: Accepted | Known) -> bool:
        """Return whether a device accepts this kind of document from the network.

        Its own status reports are refused, and so is a new enrolment record about itself.
        """
        document = verdict.document
        if isinstance(document, Report):
            return document.device != self.ledger.me
        if isinstance(document, Member) and document.device == self.ledger.me:
            return isinstance(verdict, Known)
        return isinstance(document, kinds.STORED_DOCUMENT_TYPES)


def _scratch_ledger(ledger: Ledger) -> Ledger:
    """Return a throwaway copy of the verified documents, for checking other devices' reports."""
    return replace(
        ledger,
        heads=dict(ledger.heads),
        vouchers=dict(ledger.vouchers),
        members=dict(ledger.members),
        names=dict(ledger.names),
        uses={voucher: set(devices) for voucher, devices in ledger.uses.items()},
    )


def _ledger_before_rollbacks(ledger: Ledger) -> Ledger:
    """Return a copy of the verified documents that also accepts older revisions."""
    heads = dict(ledger.heads)
    for deployment in ledger.deployments.values():
        head = ledger.head(deployment.stream)
        if head is not None:
            heads[deployment.stream] = Head(counter=(0,), digest=head.digest, scope=head.scope)
    return replace(ledger, heads=heads)


def _is_one_of(verdict: Verdict, kinds: tuple[type[Document], ...]) -> bool:
    if isinstance(verdict, Refused):
        return verdict.kind in {documents.kind_of(each) for each in kinds}
    return isinstance(verdict.document, kinds)


def _noteworthy(verdicts: list[Verdict]) -> tuple[Refused, ...]:
    """Return the document rejections that are worth reporting.

    The hub publishes all recent versions of the fleet's signed key list, for devices that are
    behind. Rejections of the older versions are expected, and are not counted.
    """
    documents_seen = (each.document for each in verdicts if not isinstance(each, Refused))
    has_newest = any(isinstance(each, documents.Trust) for each in documents_seen)
    expected = ("trust", "rolled-back") if has_newest else None
    refused = (each for each in verdicts if isinstance(each, Refused))
    return tuple(each for each in refused if (each.kind, each.reason) != expected)
