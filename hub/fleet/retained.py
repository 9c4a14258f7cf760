"""Reconcile the broker's retained messages: wanted × published → what to send.

- A topic whose message says what is wanted is left alone. So is one that says more, as
  long as the receiver holds the surplus: a device that just took in a deployment is
  not woken to be told that it did. A large surplus may be worth that.
- What a topic holds is unknown after a reconnect (the broker may have been wiped): then
  it is set again, or cleared.
- What is too much for every device's topic is not kept there: it is sent ahead, once,
  to whoever is connected, and counts as given until the device connects anew.
- Trust and revocation go first, secrets before the assignments that need them.

Performing a plan and planning again gives an empty plan.
"""

import hashlib
import math
from collections.abc import Iterator, Mapping

from msgspec import Struct

from edge import envelope
from hub.fleet.envelopes import Kept, parts

PART = 128 * 1024
"""Bytes of a message that is sent ahead: what comes after it need not wait long."""


class Wanted(Struct, frozen=True, kw_only=True):
    """What a retained topic should hold; without documents it should be empty."""

    topic: str
    documents: tuple[Kept, ...] = ()
    ahead: tuple[Kept, ...] = ()
    """What is sent before, and not kept by the broker."""
    text: bytes = b""
    """In the place of documents: a message that is none."""
    spare: frozenset[str] = frozenset()
    """Digests that may stay in the message because the receiver holds them."""
    spare_max: float = math.inf
    """How many of them."""
    rank: int = 0
    """Order of sending; lower is earlier."""

    @property
    def digests(self) -> tuple[str, ...]:
        """Return the identity of each document, in order."""
        if self.text:
            return (hashlib.sha256(self.text).hexdigest(),)
        return tuple(each.digest for each in (*self.ahead, *self.documents))


class Publish(Struct, frozen=True, kw_only=True):
    """Set a retained message."""

    topic: str
    leaves: tuple[str, ...]
    """What was given there afterwards."""
    documents: tuple[Kept, ...] = ()
    ahead: tuple[Kept, ...] = ()
    text: bytes = b""

    @property
    def is_whole(self) -> bool:
        """Return whether the broker keeps everything that was given there."""
        return len(self.leaves) == len(self.documents) or bool(self.text)

    @property
    def passing(self) -> Iterator[bytes]:
        """Yield the messages to send before, which nobody keeps."""
        for part in parts(self.ahead, PART):
            yield envelope.bundle(each.envelope for each in part)

    @property
    def payload(self) -> bytes:
        """Return the message."""
        return self.text or envelope.bundle(each.envelope for each in self.documents)


class Clear(Struct, frozen=True, kw_only=True):
    """Remove a retained message."""

    topic: str

    @property
    def leaves(self) -> tuple[str, ...]:
        """Return what the topic holds afterwards: nothing."""
        return ()


Action = Publish | Clear
Published = Mapping[str, tuple[str, ...]]
"""Topic → digests of the documents it holds; absent means unknown."""


def plan(wanted: tuple[Wanted, ...], published: Published) -> tuple[Action, ...]:
    """Return what to send so that every wanted topic holds what it should."""
    ordered = sorted(wanted, key=lambda each: (each.rank, each.topic))
    return tuple(
        _action(each, published.get(each.topic, ()))
        for each in ordered
        if not _is_satisfied(each, published.get(each.topic))
    )


def _action(wanted: Wanted, given: tuple[str, ...]) -> Action:
    if not wanted.digests:
        return Clear(topic=wanted.topic)
    return Publish(
        topic=wanted.topic,
        leaves=wanted.digests,
        documents=wanted.documents,
        ahead=tuple(each for each in wanted.ahead if each.digest not in given),
        text=wanted.text,
    )


def _is_satisfied(wanted: Wanted, holds: tuple[str, ...] | None) -> bool:
    if holds is None:
        return False
    digests = wanted.digests
    if holds == digests:
        return True
    surplus = frozenset(holds) - frozenset(digests)
    return (
        frozenset(digests) <= frozenset(holds)
        and surplus <= wanted.spare
        and len(surplus) <= wanted.spare_max
        and holds[-1:] == (digests or holds)[-1:]
    )
