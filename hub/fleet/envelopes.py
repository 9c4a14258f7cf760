"""In-memory cache of the latest signed envelope of every document stream.

It mirrors the database, so publishing a deployment reads no disk. All trust documents
are kept, because a device that was offline follows their chain. Older deployment
revisions are kept for rollbacks. Nothing is verified here.
"""

from collections.abc import Iterable, Iterator

from msgspec import Struct, field

from edge import documents, envelope
from edge.documents import Deployment, Document, Plan, Secret, Tombstone, Trust, schemas
from edge.errors import WireError
from edge.trust import Ledger
from hub.fleet.versions import Lineage, spared_by

COMMA = 1
FRAME = len(b'{"documents":[]}')
BUNDLE_BUDGET = envelope.BUNDLE_MAX - 8 * 1024
"""Bytes available to a bundle; the rest is for the topic and the MQTT header."""


class Kept(Struct, frozen=True, kw_only=True, gc=False):
    """A signed envelope with its document's metadata; stored with rollout evidence."""

    stream: str
    counter: tuple[int, ...]
    digest: str
    envelope: bytes
    is_end: bool = False
    """Whether it is a tombstone."""
    fallback: int = 0
    """For a deployment, the revision to roll back to; 0 for none."""
    schema: int = schemas.FIRST
    """The schema number that a device needs to read it."""

    @property
    def is_whole(self) -> bool:
        """Return whether the envelope's content matches the digest."""
        try:
            sealed = envelope.decode(self.envelope)
        except WireError:
            return False
        return envelope.digest(sealed.payload_type, sealed.body) == self.digest


class Shelf(Struct):
    """The latest envelope of each stream; only `put` modifies it."""

    newest: dict[str, Kept] = field(default_factory=dict)
    trust: list[Kept] = field(default_factory=list)
    """Every trust document, oldest first."""
    sealed: dict[str, set[str]] = field(default_factory=dict)
    """Recipient → streams of the secrets sealed to it."""
    lineage: Lineage = field(default_factory=Lineage)

    def put(self, document: Document, digest: str, data: bytes) -> Kept:
        """Cache an accepted document, replacing its stream's previous one."""
        cached = Kept(
            stream=document.stream,
            counter=document.counter,
            digest=digest,
            envelope=data,
            is_end=isinstance(document, Tombstone),
            fallback=spared_by(document),
            schema=schemas.needed(document)[0],
        )
        self.newest[document.stream] = cached
        if isinstance(document, Trust):
            self.trust.append(cached)
        if isinstance(document, Deployment | Tombstone):
            self.lineage.put(document, digest, data)
        if isinstance(document, Secret):
            self.sealed.setdefault(document.recipient, set()).add(document.stream)
        return cached

    def get(self, stream: str) -> Kept | None:
        """Return the latest document of a stream."""
        return self.newest.get(stream)

    def way_back(self, cached: Kept) -> Kept | None:
        """Return the revision that a deployment rolls back to, if it is cached."""
        if not cached.fallback:
            return None
        name = cached.stream.partition("/")[2]
        revision = self.lineage.revision(name, cached.fallback)
        if revision is None:
            return None
        return Kept(
            stream=cached.stream,
            counter=(cached.fallback,),
            digest=revision.digest,
            envelope=revision.envelope,
            schema=schemas.needed(revision.document)[0],
        )

    def trust_since(self, version: int) -> tuple[Kept, ...]:
        """Return one bundle of trust documents after ``version``, oldest first."""
        newer = (each for each in self.trust if each.counter > (version,))
        return fitting(newer)

    def trusted(self) -> Iterator[Trust]:
        """Yield all trust documents, oldest first."""
        for cached in self.trust:
            sealed = envelope.decode(cached.envelope)
            document = documents.parse(sealed.payload_type, sealed.body)
            if isinstance(document, Trust):
                yield document

    def newest_trust(self, count: int) -> tuple[Kept, ...]:
        """Return the last ``count`` trust documents that fit, oldest first."""
        return fitting(reversed(self.trust[-count:]))[::-1]

    def page(self, prefix: str, after: str) -> tuple[tuple[Kept, ...], str]:
        """Return one bundle of streams with a prefix, and the next cursor or ""."""
        streams = sorted(
            stream
            for stream in self.newest
            if stream.startswith(prefix) and stream > after
        )
        documents = fitting(self.newest[stream] for stream in streams)
        return documents, documents[-1].stream if len(documents) < len(streams) else ""


def fitting(
    candidates: Iterator[Kept], reserved: int = 0, count: int = 0
) -> tuple[Kept, ...]:
    """Return as many of the first candidates as fit in one bundle.

    ``reserved`` bytes and ``count`` documents are left free for later additions.
    """
    room = BUNDLE_BUDGET - FRAME - reserved
    selected: list[Kept] = []
    for cached in candidates:
        room -= len(cached.envelope) + COMMA
        if room < 0 or len(selected) + count >= envelope.BUNDLE_COUNT_MAX:
            break
        selected.append(cached)
    return tuple(selected)


def parts(documents: Iterable[Kept], size: int) -> tuple[tuple[Kept, ...], ...]:
    """Split documents into bundles of about ``size`` bytes, keeping their order."""
    bundles: list[list[Kept]] = []
    remaining = 0
    for cached in documents:
        remaining -= len(cached.envelope) + COMMA
        if not bundles or remaining < 0:
            bundles.append([])
            remaining = size - len(cached.envelope)
        bundles[-1].append(cached)
    return tuple(tuple(part) for part in bundles)


def basis(ledger: Ledger, cache: Shelf, plan: Plan) -> frozenset[str]:
    """Return the digests of the device documents that a site plan refers to.

    A document that has been updated since is omitted: a device with the plan may have
    the older version.
    """
    versions = {
        **{f"member/{each.device}": each.member_version for each in plan.members},
        **{f"node/{each.device}": each.node_version for each in plan.members},
    }
    documents = (cache.get(stream) for stream in told_of(ledger, plan))
    return frozenset(
        cached.digest
        for cached in documents
        if cached and cached.counter == (versions.get(cached.stream, 1),)
    )


def told_of(ledger: Ledger, plan: Plan) -> Iterable[str]:
    """Return the streams that identify a plan's devices, in verification order."""
    remote = (each.device for each in plan.doors)
    listed = dict.fromkeys((*(each.device for each in plan.members), *remote))
    members = [each for each in listed if each in ledger.members]
    vouchers = {ledger.members[each].member.voucher for each in members}
    return (
        *(f"voucher/{each}" for each in sorted(vouchers)),
        *(f"member/{each}" for each in members),
        *(f"node/{each}" for each in members),
    )
