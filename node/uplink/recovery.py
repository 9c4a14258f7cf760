"""Hub recovery: resends documents that a hub lost by restoring an old backup.

The request is unsigned, so any broker client could send it. That is safe: it only
selects documents that any hub of the fleet may read, and they go only to the hub.
"""

from collections.abc import Callable, Container, Iterable, Iterator

from edge import envelope
from edge.mqtt.messages import Question
from edge.trust.versions import VERSION_JUMP_MAX
from edge.util import decoding, units

MAX_REQUESTED_DOCUMENTS = 256  # per request
MAX_MESSAGE_BYTES = envelope.BUNDLE_MAX - 8 * 1024
MAX_DOCUMENTS_PER_MESSAGE = min(envelope.BUNDLE_COUNT_MAX, envelope.BUNDLE_SIGNATURES_MAX // 4)
"""The most documents resent in one MQTT message, assuming four signatures per document."""


def requested_document_names(payload: bytes) -> tuple[str, ...]:
    """Return the names of the documents that the hub asks for; none if the request is malformed."""
    return tuple(dict.fromkeys(_read(payload).streams[:MAX_REQUESTED_DOCUMENTS]))


def boot_number_known_to_hub(payload: bytes) -> int:
    """Return the hub's last boot number for this device, or 0 if it sent none.

    The hub sends it if the device's disk was restored. A value of `VERSION_JUMP_MAX` or more is
    ignored, so that a malicious hub cannot exhaust the counter.
    """
    number = _read(payload).behind
    return number if 0 < number < VERSION_JUMP_MAX else 0


def request_has_schema_version(payload: bytes) -> bool:
    """Return whether the hub's request also announces which schema versions the hub can read."""
    return _read(payload).schema > 0


def _read(payload: bytes) -> Question:
    return decoding.try_decode(payload, Question) or Question(streams=())


def pack_document_batches(
    streams: Iterable[str], stored: Container[str], envelopes: Callable[[str], tuple[bytes, ...]]
) -> Iterator[bytes]:
    """Yield the stored versions of the named documents, in order, in message-sized batches."""
    documents = (e for stream in streams if stream in stored for e in envelopes(stream))
    batches = units.batch_by_size(
        documents, len, MAX_MESSAGE_BYTES, MAX_DOCUMENTS_PER_MESSAGE, separator_size=1
    )
    return map(envelope.bundle, batches)
