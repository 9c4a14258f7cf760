"""Documents to bytes and back: one payload type and one spelling for each kind."""

import hashlib
from collections.abc import Mapping
from types import MappingProxyType

import msgspec

from edge import envelope, model, sealing
from edge.documents import kinds, schemas, spelling, told
from edge.documents.shape import Document
from edge.documents.voices import Report
from edge.errors import WireError

UNREADABLE = (msgspec.MsgspecError, RecursionError, UnicodeError)
TOLD = frozenset({Report})
"""What machines say of themselves. A newer one may say more; all else is an order, and
an order is never half understood."""


def kind_of(shape: type[Document]) -> str:
    """Return the word for a kind of document: ``deployment``."""
    return str(shape.__struct_config__.tag)


def payload_type(shape: type[Document], schema: int = schemas.FIRST) -> str:
    """Return the DSSE payload type: ``application/vnd.tutti.trust.v1+json``."""
    return f"{envelope.TYPE_PREFIX}{kind_of(shape)}.v{schema}+json"


def type_of(document: Document) -> str:
    """Return the payload type of a document: with the lowest number that can say it."""
    return payload_type(type(document), schemas.needed(document)[0])


SHAPES: Mapping[str, type[Document]] = MappingProxyType(
    {payload_type(shape): shape for shape in kinds.SIGNED}
)


def identity(part: model.Value) -> str:
    """Return ``sha256:<hex>`` of a part's one spelling."""
    spelling = msgspec.json.encode(part, order="deterministic")
    return f"sha256:{hashlib.sha256(spelling).hexdigest()}"


def parse(payload_type: str, body: bytes) -> Document:
    """Return the document in ``body``; raise `WireError` unless it is exactly regular.

    Call it only after the signature was checked.
    """
    shape = SHAPES.get(payload_type) or _newer(payload_type)
    try:
        document = msgspec.json.decode(body, type=shape)
    except UNREADABLE as error:
        return _told(body, shape, error)
    if encode(spelling.plain(document)) != body or type_of(document) != payload_type:
        raise WireError(f"cannot read a {kind_of(shape)}: not in its regular spelling")
    return document


def _newer(payload_type: str) -> type[Document]:
    """Return the shape of a higher schema number; raise `WireError` for an unknown."""
    kind, _, number = payload_type.removesuffix("+json").rpartition(".v")
    shape = SHAPES.get(f"{kind}.v{schemas.FIRST}+json")
    if shape is None or not number.isdecimal():
        raise WireError(f"cannot read {payload_type[:80]!r}: this version has no such")
    if int(number[:9]) > schemas.newest():
        problem = f"cannot read a {kind_of(shape)} of schema {number[:9]}"
        reads = f"this program reads up to {schemas.newest()}"
        raise WireError(f"{problem}: {reads}; upgrade it")
    return shape


def _told(body: bytes, shape: type[Document], error: Exception) -> Document:
    """Return what is known of what a newer program tells; raise `WireError` else."""
    if shape in TOLD:
        try:
            return told.read(body, shape)
        except (*UNREADABLE, LookupError) as other:
            error = other
    said = envelope.excerpt(error)
    raise WireError(f"cannot read a {kind_of(shape)}: {said}") from error


def encode(document: Document) -> bytes:
    """Return the one spelling of a document's payload."""
    return msgspec.json.encode(document, order="deterministic")


def sign(document: Document, *keys: sealing.Signer) -> bytes:
    """Return the encoded envelope of ``document`` signed by each key.

    Raises `WireError` for a document that no reader would accept.
    """
    kind = type_of(document)
    body = encode(_regular(document))
    parse(kind, body)
    return envelope.sign(kind, body, keys)


def _regular(document: Document) -> Document:
    """Return ``document`` as a reader would see it: 1 in a float field becomes 1.0."""
    try:
        shape = type(document)
        return spelling.plain(msgspec.json.decode(encode(document), type=shape))
    except msgspec.MsgspecError as error:
        raise WireError(f"cannot sign a {kind_of(type(document))}: {error}") from error
