"""What devices say of switches survives the wire, and nothing else becomes it."""

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from netmesh import wire
from node.lease import protocol
from node.rollout import budget_messages
from node.rollout.budget_messages import BudgetReply, BudgetRequest, UpdateIntent

LONG = "a" * 63
HUGE = 2**53 - 1
INTENT = UpdateIntent(fixed=1, down=2, ticket=HUGE)
MESSAGES = (BudgetRequest(LONG, HUGE, HUGE), BudgetReply(LONG, HUGE, HUGE, 1024, 1024))


def test_intent_comes_back_from_the_wire() -> None:
    """What a neighbour reads is what was said, and fits a rumour."""
    body = budget_messages.encode_intent(INTENT)
    assert budget_messages.decode_intent(body) == INTENT
    assert len(body) <= budget_messages.INTENT_MAX <= wire.GOSSIP_BODY_MAX
    assert len(budget_messages.gossip_key(LONG)) <= wire.KEY_MAX


@pytest.mark.parametrize("message", MESSAGES)
def test_messages_come_back_and_are_no_lease_messages(message: BudgetRequest | BudgetReply) -> None:
    """Both kinds of mail arrive at one door."""
    body = budget_messages.encode_message(message)
    assert budget_messages.decode_message(body) == message
    assert len(body) <= budget_messages.MESSAGE_MAX <= wire.BODY_MAX
    assert protocol.decode(body) is None
    assert (
        budget_messages.decode_message(protocol.encode(protocol.LeaseReleased("web/web.1", 1, 1)))
        is None
    )


def longer(body: bytes) -> bytes:
    """The same with one field more, as a later release may send it."""
    return msgspec.msgpack.encode([*msgspec.msgpack.decode(body), {"later": 1}])


def test_a_newer_neighbour_may_say_more() -> None:
    """Of its intent, and when it asks or answers."""
    assert budget_messages.decode_intent(longer(budget_messages.encode_intent(INTENT))) == INTENT
    for message in MESSAGES:
        body = longer(budget_messages.encode_message(message))
        assert budget_messages.decode_message(body) == message


@given(st.binary(max_size=200))
def test_random_bytes_are_no_intent_or_a_small_one(body: bytes) -> None:
    """No bytes raise; ended rumours are empty."""
    found = budget_messages.decode_intent(body)
    assert found is None or found.down <= 1024
    budget_messages.decode_message(body)
