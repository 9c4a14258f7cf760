"""The wire format of disruption budget messages."""

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from netmesh import wire
from node.lease import protocol
from node.rollout import budget_messages
from node.rollout.budget_messages import (
    BudgetReply,
    BudgetRequest,
    UpdateIntent,
)

LONG = "a" * 63
HUGE = 2**53 - 1
INTENT = UpdateIntent(fixed=1, down=2, ticket=HUGE)
MESSAGES = (
    BudgetRequest(LONG, HUGE, HUGE),
    BudgetReply(LONG, HUGE, HUGE, 1024, 1024),
)


def test_intent_round_trips_and_fits_a_gossip_entry() -> None:
    body = budget_messages.encode_update_intent(INTENT)
    assert budget_messages.decode_update_intent(body) == INTENT
    assert len(body) <= budget_messages.MAX_UPDATE_INTENT_BYTES <= wire.GOSSIP_BODY_MAX
    assert len(budget_messages.gossip_key(LONG)) <= wire.GOSSIP_KEY_LENGTH_MAX


@pytest.mark.parametrize("message", MESSAGES)
def test_messages_round_trip_and_differ_from_lease_messages(
    message: BudgetRequest | BudgetReply,
) -> None:
    """Both kinds arrive on the same channel."""
    body = budget_messages.encode_message(message)
    assert budget_messages.decode_message(body) == message
    assert len(body) <= budget_messages.MAX_MESSAGE_BYTES <= wire.APP_MESSAGE_BYTES_MAX
    assert protocol.decode(body) is None
    assert (
        budget_messages.decode_message(protocol.encode(protocol.LeaseReleased("web/web.1", 1, 1)))
        is None
    )


def longer(body: bytes) -> bytes:
    """Add one field, as a later release may."""
    return msgspec.msgpack.encode([*msgspec.msgpack.decode(body), {"later": 1}])


def test_extra_fields_are_ignored() -> None:
    assert (
        budget_messages.decode_update_intent(longer(budget_messages.encode_update_intent(INTENT)))
        == INTENT
    )
    for message in MESSAGES:
        body = longer(budget_messages.encode_message(message))
        assert budget_messages.decode_message(body) == message


@given(st.binary(max_size=200))
def test_arbitrary_bytes_decode_safely(body: bytes) -> None:
    result = budget_messages.decode_update_intent(body)
    assert result is None or result.down <= 1024
    budget_messages.decode_message(body)
