"""What a hub restored from an old backup lost, and this device still has.

The question is a hint from whoever may write at the broker: it chooses among documents
that every hub of this fleet may read, and is answered to the hub alone.
"""

from collections.abc import Callable, Container, Iterable, Iterator

import msgspec

from edge import envelope
from edge.mqtt.messages import Question
from edge.trust.versions import JUMP_MAX

STREAMS_MAX = 256  # of one question
BUDGET = envelope.BUNDLE_MAX - 8 * 1024
COUNT_MAX = min(envelope.BUNDLE_COUNT_MAX, envelope.BUNDLE_SIGNATURES_MAX // 4)
"""Documents in one message: of up to four signatures each, in the mean."""
COMMA = 1


def asked(payload: bytes) -> tuple[str, ...]:
    """Return the streams a question names; none when it is none."""
    return tuple(dict.fromkeys(_read(payload).streams[:STREAMS_MAX]))


def behind(payload: bytes) -> int:
    """Return the start that this device has to number its next one behind, 0 for none.

    Its disk was restored, and the hub remembers more than that. No honest device starts
    as often as `JUMP_MAX`: a hub that says so would use up the numbers there are.
    """
    number = _read(payload).behind
    return number if 0 < number < JUMP_MAX else 0


def has_notice(payload: bytes) -> bool:
    """Return whether a question also says which schema numbers are read."""
    return _read(payload).schema > 0


def _read(payload: bytes) -> Question:
    try:
        return msgspec.json.decode(payload, type=Question)
    except (msgspec.MsgspecError, UnicodeError, RecursionError):
        return Question(streams=())


def bundles(
    streams: Iterable[str],
    held: Container[str],
    envelopes: Callable[[str], tuple[bytes, ...]],
) -> Iterator[bytes]:
    """Yield the messages that hand in what is held of these streams, in their order."""
    packed: list[bytes] = []
    size = 0
    for each in (e for stream in streams if stream in held for e in envelopes(stream)):
        if packed and (size + len(each) > BUDGET or len(packed) >= COUNT_MAX):
            yield envelope.bundle(packed)
            packed, size = [], 0
        packed.append(each)
        size += len(each) + COMMA
    if packed:
        yield envelope.bundle(packed)
