"""Reconciles the broker's retained messages: compares desired with published content.

- A topic that has the desired content is left alone. So is one with extra documents that the
  receiver already has, so that a device is not woken just after it accepted a deployment. A large
  surplus can still be worth removing.
- After a reconnect every topic's content is unknown (the broker may have been wiped), so it is set
  or cleared again.
- Content too large to retain for every device is sent once, unretained, and counts as delivered
  until the device reconnects.
- Trusted keys and revocations go first, and secrets before the assignments that need them.

Once the actions are performed, a second comparison finds nothing to do.
"""

import hashlib
import math
from collections.abc import Iterator, Mapping

from msgspec import Struct

from edge import envelope
from edge.util.units import KIB
from hub.fleet.document_cache import CachedDocument, split_by_size

NON_RETAINED_MESSAGE_BYTES = 128 * KIB
"""The size of a non-retained MQTT message. It is small so that it does not delay later ones."""


class RetainedMessage(Struct, frozen=True, kw_only=True):
    """The desired content of a retained MQTT topic. A topic with no content is cleared."""

    topic: str
    documents: tuple[CachedDocument, ...] = ()
    unretained: tuple[CachedDocument, ...] = ()
    """Signed documents that are too large to retain, and are sent first as ordinary messages."""
    text: bytes = b""
    """A plain payload to publish instead of documents."""
    surplus: frozenset[str] = frozenset()
    """Digests of documents that are no longer needed but may stay in the retained message."""
    surplus_max: float = math.inf
    """How many unneeded documents may stay in the retained message before it is republished."""
    retained_bytes_max: float = math.inf
    """If `documents` are larger, their message is sent unretained, and the topic is cleared."""
    rank: int = 0
    """The publishing order: messages with a lower rank are sent first."""

    @property
    def document_digests(self) -> tuple[str, ...]:
        """Return the digest of each document in the message, in order."""
        if self.text:
            return (hashlib.sha256(self.text).hexdigest(),)
        return tuple(each.digest for each in (*self.unretained, *self.documents))


class PublishRetained(Struct, frozen=True, kw_only=True):
    """The action of setting a retained message."""

    topic: str
    document_digests: tuple[str, ...]
    """The digests of all documents that the topic has delivered once this action is done."""
    documents: tuple[CachedDocument, ...] = ()
    unretained: tuple[CachedDocument, ...] = ()
    text: bytes = b""

    @property
    def fits_in_retained_message(self) -> bool:
        """Return whether the whole content is retained, with no part sent unretained."""
        return len(self.document_digests) == len(self.documents) or bool(self.text)

    @property
    def overflow_payloads(self) -> Iterator[bytes]:
        """Yield the payloads that are too large to retain; they are sent once, first."""
        for part in split_by_size(self.unretained, NON_RETAINED_MESSAGE_BYTES):
            yield envelope.bundle(each.envelope for each in part)

    @property
    def payload(self) -> bytes:
        """Return the payload to retain."""
        return self.text or envelope.bundle(each.envelope for each in self.documents)


class PublishUnretained(Struct, frozen=True, kw_only=True):
    """The action of sending a topic's content once, and removing its retained message.

    The content is never split, because a device verifies health reports only together with the
    enrolment records in the same message.
    """

    topic: str
    document_digests: tuple[str, ...]
    documents: tuple[CachedDocument, ...]

    @property
    def payload(self) -> bytes:
        return envelope.bundle(each.envelope for each in self.documents)


class ClearRetained(Struct, frozen=True, kw_only=True):
    """The action of removing a retained message."""

    topic: str

    @property
    def document_digests(self) -> tuple[str, ...]:
        """Return no document digests, because a cleared topic holds no documents."""
        return ()


RetainedTopicUpdate = PublishRetained | PublishUnretained | ClearRetained
DocumentDigestsByTopic = Mapping[str, tuple[str, ...]]
"""The digests of the documents published on each MQTT topic; no entry if that is unknown."""


def plan_retained_topic_updates(
    desired: tuple[RetainedMessage, ...], published: DocumentDigestsByTopic
) -> tuple[RetainedTopicUpdate, ...]:
    """Return the actions that give every topic its desired content."""
    ordered = sorted(desired, key=lambda each: (each.rank, each.topic))
    outdated = (each for each in ordered if not _is_satisfied(each, published.get(each.topic)))
    return tuple(_action(each, published.get(each.topic, ())) for each in outdated)


def _action(desired: RetainedMessage, published: tuple[str, ...]) -> RetainedTopicUpdate:
    if not desired.document_digests:
        return ClearRetained(topic=desired.topic)
    if sum(len(each.envelope) for each in desired.documents) > desired.retained_bytes_max:
        return PublishUnretained(
            topic=desired.topic,
            document_digests=desired.document_digests,
            documents=desired.documents,
        )
    return PublishRetained(
        topic=desired.topic,
        document_digests=desired.document_digests,
        documents=desired.documents,
        unretained=tuple(each for each in desired.unretained if each.digest not in published),
        text=desired.text,
    )


def _is_satisfied(desired: RetainedMessage, published: tuple[str, ...] | None) -> bool:
    if published is None:
        return False
    digests = desired.document_digests
    if published == digests:
        return True
    surplus = frozenset(published) - frozenset(digests)
    return (
        frozenset(digests) <= frozenset(published)
        and surplus <= desired.surplus
        and len(surplus) <= desired.surplus_max
        and published[-1:] == (digests or published)[-1:]
    )
