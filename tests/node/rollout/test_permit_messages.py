"""What devices say of switches survives the wire, and nothing else becomes it."""

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from netmesh import wire
from node.lease import lease
from node.rollout import permit_messages
from node.rollout.permit_messages import Answer, Ask, Intent

LONG = "a" * 63
HUGE = 2**53 - 1
INTENT = Intent(fixed=1, down=2, ticket=HUGE)
MESSAGES = (Ask(LONG, HUGE, HUGE), Answer(LONG, HUGE, HUGE, 1024, 1024))


def test_intent_comes_back_from_the_wire() -> None:
    """What a neighbour reads is what was said, and fits a rumour."""
    body = permit_messages.encode(INTENT)
    assert permit_messages.decode(body) == INTENT
    assert len(body) <= permit_messages.INTENT_MAX <= wire.RUMOUR_MAX
    assert len(permit_messages.key(LONG)) <= wire.KEY_MAX


@pytest.mark.parametrize("message", MESSAGES)
def test_messages_come_back_and_are_no_lease_messages(message: Ask | Answer) -> None:
    """Both kinds of mail arrive at one door."""
    body = permit_messages.encode_message(message)
    assert permit_messages.decode_message(body) == message
    assert len(body) <= permit_messages.MESSAGE_MAX <= wire.BODY_MAX
    assert lease.decode(body) is None
    assert (
        permit_messages.decode_message(lease.encode(lease.Released("web/web.1", 1, 1)))
        is None
    )


def longer(body: bytes) -> bytes:
    """The same with one field more, as a later release may send it."""
    return msgspec.msgpack.encode([*msgspec.msgpack.decode(body), {"later": 1}])


def test_a_newer_neighbour_may_say_more() -> None:
    """Of its intent, and when it asks or answers."""
    assert permit_messages.decode(longer(permit_messages.encode(INTENT))) == INTENT
    for message in MESSAGES:
        body = longer(permit_messages.encode_message(message))
        assert permit_messages.decode_message(body) == message


@given(st.binary(max_size=200))
def test_random_bytes_are_no_intent_or_a_small_one(body: bytes) -> None:
    """No bytes raise; ended rumours are empty."""
    found = permit_messages.decode(body)
    assert found is None or found.down <= 1024
    permit_messages.decode_message(body)
