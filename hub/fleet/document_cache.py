"""In-memory cache of the latest version of every signed document.

It mirrors the database, so publishing a deployment reads no disk. All versions of the fleet's key
list (the trust document) are kept, because a device that was offline follows their chain. Older
deployment revisions are kept for rollbacks. Nothing is verified here.
"""

from collections.abc import Iterable, Iterator

from msgspec import Struct, field

from edge import documents, envelope
from edge.documents import Deployment, Document, Plan, Secret, Tombstone, Trust, schemas
from edge.errors import WireError
from edge.trust import Ledger
from edge.units import KIB
from hub.fleet.revisions import RevisionHistory, revision_kept_for_rollback

JSON_COMMA_BYTES = 1
BATCH_OVERHEAD_BYTES = len(b'{"documents":[]}')
MAX_BATCH_BYTES = envelope.BUNDLE_MAX - 8 * KIB
"""Bytes available to a batch of documents; the rest is for the topic and the MQTT header."""


class CachedDocument(Struct, frozen=True, kw_only=True, gc=False):
    """A document's signed bytes and its metadata; also stored with rollout health reports."""

    stream: str
    counter: tuple[int, ...]
    digest: str
    envelope: bytes
    is_end: bool = False
    """Whether the document records the deletion of a deployment."""
    fallback: int = 0
    """For a deployment, the revision to roll back to; 0 for none."""
    schema: int = schemas.FIRST_SCHEMA
    """The schema number that a device needs to read it."""

    @property
    def matches_digest(self) -> bool:
        """Return whether the document's signed content matches its recorded digest."""
        try:
            sealed = envelope.decode(self.envelope)
        except WireError:
            return False
        return envelope.digest(sealed.payload_type, sealed.body) == self.digest


class DocumentCache(Struct):
    """The latest version of each signed document, by name; only `put` modifies the cache."""

    newest: dict[str, CachedDocument] = field(default_factory=dict)
    trust: list[CachedDocument] = field(default_factory=list)
    """Every version of the fleet's signed key list, oldest first."""
    sealed: dict[str, set[str]] = field(default_factory=dict)
    """Recipient → document names of the secrets encrypted for that recipient."""
    history: RevisionHistory = field(default_factory=RevisionHistory)

    def put(self, document: Document, digest: str, data: bytes) -> CachedDocument:
        """Cache an accepted document, replacing its previous version."""
        cached = CachedDocument(
            stream=document.stream,
            counter=document.counter,
            digest=digest,
            envelope=data,
            is_end=isinstance(document, Tombstone),
            fallback=revision_kept_for_rollback(document),
            schema=schemas.required_schema(document)[0],
        )
        self.newest[document.stream] = cached
        if isinstance(document, Trust):
            self.trust.append(cached)
        if isinstance(document, Deployment | Tombstone):
            self.history.put(document, digest, data)
        if isinstance(document, Secret):
            self.sealed.setdefault(document.recipient, set()).add(document.stream)
        return cached

    def get(self, stream: str) -> CachedDocument | None:
        """Return the latest version of the document with this name."""
        return self.newest.get(stream)

    def rollback_revision(self, cached: CachedDocument) -> CachedDocument | None:
        """Return the revision that a deployment rolls back to, if it is cached."""
        if not cached.fallback:
            return None
        name = cached.stream.partition("/")[2]
        revision = self.history.revision(name, cached.fallback)
        if revision is None:
            return None
        return CachedDocument(
            stream=cached.stream,
            counter=(cached.fallback,),
            digest=revision.digest,
            envelope=revision.envelope,
            schema=schemas.required_schema(revision.document)[0],
        )

    def trust_documents_after(self, version: int) -> tuple[CachedDocument, ...]:
        """Return the versions of the fleet's signed key list after ``version``.

        They are sorted oldest first, and limited to what fits in one message.
        """
        return documents_within_size_limit(each for each in self.trust if each.counter > (version,))

    def trust_documents(self) -> Iterator[Trust]:
        """Yield every version of the fleet's signed key list, oldest first."""
        for cached in self.trust:
            sealed = envelope.decode(cached.envelope)
            document = documents.parse(sealed.payload_type, sealed.body)
            if isinstance(document, Trust):
                yield document

    def newest_trust_documents(self, count: int) -> tuple[CachedDocument, ...]:
        """Return the last ``count`` versions of the fleet's signed key list.

        They are sorted oldest first, and limited to what fits in one message.
        """
        return documents_within_size_limit(reversed(self.trust[-count:]))[::-1]

    def page(self, prefix: str, after: str) -> tuple[tuple[CachedDocument, ...], str]:
        """Return a page of the documents whose names have a prefix, and the next cursor or ""."""
        streams = sorted(each for each in self.newest if each.startswith(prefix) and each > after)
        documents = documents_within_size_limit(self.newest[stream] for stream in streams)
        return documents, documents[-1].stream if len(documents) < len(streams) else ""


def documents_within_size_limit(
    candidates: Iterator[CachedDocument], reserved: int = 0, count: int = 0
) -> tuple[CachedDocument, ...]:
    """Return the leading documents that fit in the size limit of one batch (bundle).

    ``reserved`` bytes and ``count`` documents are left free for later additions.
    """
    room = MAX_BATCH_BYTES - BATCH_OVERHEAD_BYTES - reserved
    selected: list[CachedDocument] = []
    for cached in candidates:
        room -= len(cached.envelope) + JSON_COMMA_BYTES
        if room < 0 or len(selected) + count >= envelope.BUNDLE_COUNT_MAX:
            break
        selected.append(cached)
    return tuple(selected)


def split_into_batches(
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
    """Return the digests of the device documents that a site's failover plan refers to.

    A document that has been updated since is omitted: a device with the plan may have the older
    version.
    """
    versions = {
        **{f"member/{each.device}": each.member_version for each in plan.members},
        **{f"node/{each.device}": each.node_version for each in plan.members},
    }
    documents = (cache.get(stream) for stream in identity_document_names(ledger, plan))
    return frozenset(
        cached.digest
        for cached in documents
        if cached and cached.counter == (versions.get(cached.stream, 1),)
    )


def identity_document_names(ledger: Ledger, plan: Plan) -> Iterable[str]:
    """Return the names of the documents that identify a failover plan's devices.

    They are in the order in which they must be verified.
    """
    remote = (each.device for each in plan.doors)
    listed = dict.fromkeys((*(each.device for each in plan.members), *remote))
    members = [each for each in listed if each in ledger.members]
    vouchers = {ledger.members[each].member.voucher for each in members}
    return (
        *(f"voucher/{each}" for each in sorted(vouchers)),
        *(f"member/{each}" for each in members),
        *(f"node/{each}" for each in members),
    )
