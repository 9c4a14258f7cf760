"""In-memory cache of the latest version of every signed document.

It mirrors the database, so publishing a deployment reads no disk. All versions of the fleet's key
list (the trust document) are kept, because a device that was offline follows their chain. Older
deployment revisions are kept for rollbacks. Nothing is verified here.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterable, Iterator
from itertools import islice, takewhile

from msgspec import Struct, field

from edge import envelope
from edge.documents import (
    Deployment,
    Document,
    KeySet,
    Plan,
    Secret,
    SiteStop,
    Tombstone,
    Trust,
    codec,
    schemas,
    stored_copies,
)
from edge.documents.operator_signed import ALL_SITES
from edge.errors import WireError
from edge.model import Held
from edge.trust import Ledger
from edge.util.units import KIB
from hub.fleet.revisions import RevisionHistory, revision_kept_for_rollback

JSON_COMMA_BYTES = 1
BATCH_OVERHEAD_BYTES = len(b'{"documents":[]}')
MAX_BATCH_BYTES = envelope.BUNDLE_MAX - 8 * KIB
"""The size limit of the documents in one MQTT message, leaving room for its topic and header."""


class CachedDocument(Struct, frozen=True, kw_only=True, gc=False):
    """A signed document in the hub's cache: its raw bytes, name, version and digest."""

    stream: str
    counter: tuple[int, ...]
    digest: str
    envelope: bytes
    is_end: bool = False
    """Whether the document records the deletion of a deployment, or the end of a site's stop."""
    fallback: int = 0
    """For a deployment, the revision to roll back to; 0 for none."""
    schema: int = schemas.FIRST_SCHEMA
    """The schema version that a device must support to parse the document."""
    copy_digest: str = ""
    """For a deployment, the digest of its copy for Tutti 0.2.0; "" for none."""

    @property
    def matches_digest(self) -> bool:
        """Return whether the document's signed content matches its recorded digest."""
        try:
            return envelope.decode(self.envelope).digest == self.digest
        except WireError:
            return False


class DocumentCache(Struct):
    """The latest version of each signed document, by name; only `put` modifies the cache."""

    newest: dict[str, CachedDocument] = field(default_factory=dict)
    trust: list[CachedDocument] = field(default_factory=list)
    """Every version of the fleet's signed key list, oldest first."""
    sealed: dict[str, set[str]] = field(default_factory=dict)
    """The document names of the encrypted secrets, by recipient."""
    history: RevisionHistory = field(default_factory=RevisionHistory)
    _root: KeySet | None = None
    _root_changes: list[int] = field(default_factory=list)
    """The indexes in `trust` of the versions that changed the root keys."""
    _sorted_names: list[str] = field(default_factory=list)

    def put(self, document: Document, digest: str, data: bytes) -> CachedDocument:
        """Cache an accepted document, replacing its previous version."""
        previous = self.newest.get(stream := document.stream)
        cached = CachedDocument(
            stream=previous.stream if previous else stream,  # shares the string with the key
            counter=document.counter,
            digest=digest,
            envelope=data,
            is_end=_is_end(document),
            fallback=revision_kept_for_rollback(document),
            schema=schemas.required_schema(document)[0],
            copy_digest=stored_copies.copy_digest(document),
        )
        self.newest[stream] = cached
        if isinstance(document, Trust):
            if self._root not in {None, document.root}:
                self._root_changes.append(len(self.trust))
            self._root = document.root
            self.trust.append(cached)
        if isinstance(document, Deployment | Tombstone):
            self.history.put(document, digest, data)
        if isinstance(document, SiteStop) and document.site == ALL_SITES:
            self.history.fleet_orders[document.name] = document
        if isinstance(document, Secret):
            self.sealed.setdefault(document.recipient, set()).add(document.stream)
        return cached

    def get(self, stream: str) -> CachedDocument | None:
        """Return the latest version of the document with this name."""
        return self.newest.get(stream)

    def share_strings(self, held: Held) -> Held:
        """Return an equal entry of a status report that uses the cache's name and digest strings.

        The hub keeps every device's latest report, and these strings are a third of its memory.
        """
        cached = self.newest.get(held.stream)
        if cached is None or cached.digest != held.digest:
            return held
        return Held(stream=cached.stream, version=held.version, digest=cached.digest)

    def required_revisions(self, cached: CachedDocument) -> Iterator[CachedDocument]:
        """Yield a deployment's rollback target and its handover to a scope, oldest first."""
        kind, _, name = cached.stream.partition("/")
        if kind != "deployment":
            return
        handover = self.history.handovers.get(name, ())[-1:]
        yield from self.old_revisions(name, {cached.fallback, *handover} - {0, *cached.counter})

    def old_revisions(self, name: str, numbers: Iterable[int]) -> Iterator[CachedDocument]:
        """Yield the revisions with these numbers that the hub still stores, oldest first."""
        for number in sorted(numbers):
            if revision := self.history.revision(name, number):
                yield CachedDocument(
                    stream=f"deployment/{name}",
                    counter=(number,),
                    digest=revision.digest,
                    envelope=revision.envelope,
                    schema=revision.schema,
                )

    def trust_documents_after(self, version: int) -> tuple[CachedDocument, ...]:
        """Return the versions of the fleet's signed key list after ``version``.

        They are sorted oldest first, and limited to what fits in one message.
        """
        return documents_within_size_limit(each for each in self.trust if each.counter > (version,))

    def trust_documents(self) -> Iterator[Trust]:
        """Yield every version of the fleet's signed key list, oldest first."""
        for cached in self.trust:
            document = codec.parse_unverified(cached.envelope)
            if isinstance(document, Trust):
                yield document

    def newest_trust_documents(self, count: int) -> tuple[CachedDocument, ...]:
        """Return the lists of trusted keys that a device needs: root key changes and recent ones.

        Those are every list that changed the root keys, and the last ``count`` since then. A device
        can skip any other version. The lists are sorted oldest first, and limited to what fits in
        one message.
        """
        first = max(0, len(self.trust) - count, *self._root_changes)
        indexes = sorted({*self._root_changes, *range(first, len(self.trust))}, reverse=True)
        return documents_within_size_limit(self.trust[each] for each in indexes)[::-1]

    def page(
        self, prefix: str, after: str, is_visible: Callable[[str], bool] = bool
    ) -> tuple[tuple[CachedDocument, ...], str]:
        """Return one page of the documents whose names start with ``prefix``.

        The second value is the cursor for the next page, or "" on the last page.
        """
        if len(self._sorted_names) != len(self.newest):  # names are never removed
            self._sorted_names = sorted(self.newest)
        names = self._sorted_names
        start = max(bisect_left(names, prefix), bisect_right(names, after))
        matching = takewhile(lambda name: name.startswith(prefix), islice(names, start, None))
        streams = list(islice(filter(is_visible, matching), envelope.BUNDLE_COUNT_MAX + 1))
        documents = documents_within_size_limit(self.newest[stream] for stream in streams)
        return documents, documents[-1].stream if len(documents) < len(streams) else ""


def documents_within_size_limit(
    candidates: Iterator[CachedDocument], reserved: int = 0, count: int = 0
) -> tuple[CachedDocument, ...]:
    """Return as many documents, from the start, as fit in one MQTT message.

    Room is left for ``count`` more documents with a total of ``reserved`` bytes.
    """
    room = MAX_BATCH_BYTES - BATCH_OVERHEAD_BYTES - reserved
    selected: list[CachedDocument] = []
    for cached in candidates:
        room -= len(cached.envelope) + JSON_COMMA_BYTES
        if room < 0 or len(selected) + count >= envelope.BUNDLE_COUNT_MAX:
            break
        selected.append(cached)
    return tuple(selected)


def split_by_size(
    documents: Iterable[CachedDocument], size: int
) -> tuple[tuple[CachedDocument, ...], ...]:
    """Split documents into batches of about ``size`` bytes, keeping their order."""
    bundles: list[list[CachedDocument]] = []
    remaining = 0
    for cached in documents:
        remaining -= len(cached.envelope) + JSON_COMMA_BYTES
        if not bundles or remaining < 0:
            bundles.append([])
            remaining = size - len(cached.envelope)
        bundles[-1].append(cached)
    return tuple(tuple(part) for part in bundles)


def failover_plan_dependencies(ledger: Ledger, cache: DocumentCache, plan: Plan) -> frozenset[str]:
    """Return the digests of the enrolment records and node settings that a failover plan uses.

    Those updated since the plan was signed are omitted, because a device that has the plan may
    still have their older versions.
    """
    versions = {f"member/{each.device}": each.member_version for each in plan.members}
    versions |= {f"node/{each.device}": each.node_version for each in plan.members}
    cached = filter(None, map(cache.get, identity_document_names(ledger, plan)))
    unchanged = (each for each in cached if each.counter == (versions.get(each.stream, 1),))
    return frozenset(each.digest for each in unchanged)


def identity_document_names(ledger: Ledger, plan: Plan) -> Iterable[str]:
    """Return the names of the join tokens, enrolment records and settings of a plan's devices.

    They are in the order in which they must be verified.
    """
    remote = (each.device for each in plan.doors)
    listed = dict.fromkeys((*(each.device for each in plan.members), *remote))
    members = [each for each in listed if each in ledger.members]
    vouchers = {ledger.members[each].member.voucher for each in members}
    of_members = (f"{kind}/{each}" for kind in ("member", "node") for each in members)
    return (*(f"voucher/{each}" for each in sorted(vouchers)), *of_members)


def _is_end(document: Document) -> bool:
    if isinstance(document, SiteStop):
        return not (document.workloads or document.held_at) or document.until > 0
    return isinstance(document, Tombstone)
