"""Decides which documents a neighbour may fetch, and which this device asks for.

A neighbour gets only what the hub sends to the whole site, and deployments that may run on it. So a
stolen device learns no more than the broker would give it. Secrets and the hub's replica
assignments are specific to one device and are never shared.
"""

import hashlib
from collections.abc import Callable
from collections.abc import Set as AbstractSet

from edge.documents import Plan, codec, kinds
from edge.documents.operator_signed import ALL_SITES
from edge.errors import WireError
from edge.names import deployment_of
from edge.trust import Ledger
from node.desired import deletions, eligibility, inventory
from node.uplink import recovery
from node.uplink.neighbours import messages
from node.uplink.neighbours.messages import ChunkReply, ChunkRequest, DocumentVersions

type DocumentReader = Callable[[str], tuple[bytes, ...]]
"""Returns the stored, signed versions of the named document, oldest first."""
DEPLOYMENT_DOCUMENT_KINDS = frozenset({"deployment", "control"})


def documents_to_sync(ledger: Ledger, missing: AbstractSet[str]) -> DocumentVersions:
    """Return the names of the documents to keep up to date, each with its stored version.

    ``missing`` names the documents whose newest version is damaged and must be fetched again.
    """
    site = ledger.site_of(ledger.me)
    streams = {
        *_site_wide_streams(site),
        *filter(kinds.is_shared, kinds.streams_for("device", ledger.me)),
    }
    streams |= {e for e in ledger.heads if e.partition("/")[0] in DEPLOYMENT_DOCUMENT_KINDS}
    streams -= deletions.unlisted_documents(ledger)
    if (plan := ledger.plan) is not None:
        streams |= {f"deployment/{each}" for each in _planned(plan)}
        outdated = (e for e in plan.members if not inventory.has_enrolment_records(e, ledger))
        streams |= {f"member/{each.device}" for each in outdated}
    streams = set(kinds.with_site_stops(streams, site))
    return tuple((each, _stored_counter(each, ledger, missing)) for each in sorted(streams))


def newer_document_names(
    requested: DocumentVersions, ledger: Ledger, missing: AbstractSet[str], neighbour: str
) -> tuple[str, ...]:
    """Return the requested documents that are newer here and that the neighbour may fetch."""
    return tuple(
        stream
        for stream, above in requested
        if (head := ledger.head(stream)) is not None
        and head.digest
        and head.counter > above
        and stream not in missing
        and may_peer_fetch_document(neighbour, stream, ledger)
    )


def may_peer_fetch_document(neighbour: str, stream: str, ledger: Ledger) -> bool:
    """Return whether a neighbour may fetch the signed document with this name."""
    kind, _, about = stream.partition("/")
    site = ledger.site_of(ledger.me)
    if site != ledger.site_of(neighbour) or ledger.is_revoked(neighbour):
        return False
    if kind in DEPLOYMENT_DOCUMENT_KINDS:
        return _may_run(neighbour, about, ledger)
    if kind == "stop":
        return about.partition("/")[2] in {site, ALL_SITES}
    if kind in kinds.kinds_for("device"):
        return kinds.is_shared(stream)
    return kind == "member" or stream in _site_wide_streams(site)


def _site_wide_streams(site: str) -> set[str]:
    """Return the names of the documents that all devices of a site share."""
    declared = (*kinds.streams_for("fleet"), *kinds.streams_for("site", site))
    return {
        *kinds.TRUST_LISTS,
        f"plan/{site}",
        f"record/{site}",
        *filter(kinds.is_shared, declared),
    }


def build_document_batch(request: ChunkRequest, ledger: Ledger, read: DocumentReader) -> bytes:
    """Pack a document's newer versions together with the documents needed to verify them.

    The batch is limited to the size of one broker message; the rest is sent in a later sync.
    """
    kind, _, device = request.stream.partition("/")
    streams = [request.stream]
    if kind == "member" and device in ledger.members:
        voucher = ledger.members[device].member.voucher
        streams = [f"voucher/{voucher}", request.stream, f"node/{device}"]

    def wanted(stream: str) -> tuple[bytes, ...]:
        above = request.above if stream == request.stream else ()
        return tuple(each for each in read(stream) if _counter(each) > above)

    return next(recovery.pack_document_batches(streams, ledger.heads, wanted), b"")


def build_chunk_reply(request: ChunkRequest, content: bytes) -> ChunkReply:
    """Return the requested chunk of a batch of signed documents."""
    mark = hashlib.blake2b(content, digest_size=messages.DOCUMENT_BATCH_DIGEST_BYTES).digest()
    data = content[request.offset : request.offset + messages.CHUNK_BYTES]
    return ChunkReply(request.number, mark, data)


def _planned(plan: Plan) -> frozenset[str]:
    switching = (each.deployment for each in plan.switches)
    return frozenset(deployment_of(each.slot) for each in plan.slots).union(switching)


def _stored_counter(stream: str, ledger: Ledger, missing: AbstractSet[str]) -> tuple[int, ...]:
    head = ledger.head(stream)
    if head is None or stream.startswith("member/"):
        return ()
    *before, last = head.counter
    return (*before, max(0, last - 1)) if stream in missing else head.counter


def _may_run(neighbour: str, name: str, ledger: Ledger) -> bool:
    """Return whether a neighbour may fetch a deployment.

    It may if the deployment was deleted, is in the site's failover plan, or can run on the
    neighbour.
    """
    deployment = ledger.deployments.get(name)
    if deployment is None:
        return ledger.has_ended(name)
    if ledger.plan is not None and name in _planned(ledger.plan):
        return True
    return any(eligibility.may_run_on(neighbour, each, ledger) for each in deployment.workloads)


def _counter(data: bytes) -> tuple[int, ...]:
    """Return a document's version counter, or the lowest possible one if it is damaged."""
    try:
        return codec.parse_unverified(data).counter
    except WireError:
        return ()
