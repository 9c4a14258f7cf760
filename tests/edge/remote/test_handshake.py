"""Two strangers agree on a key, and each knows who the other one is."""

import pytest

from edge.errors import TrustError
from edge.remote import handshake
from edge.remote.handshake import EphemeralKey
from tests.support import builders as a

CALL = bytes(16)
N1, N2 = a.Device("n1"), a.Device("n2")
OPERATOR, DEVICE = EphemeralKey(a.seed("one")), EphemeralKey(a.seed("two"))


def introduction(device=N1, call=CALL):
    """Return what a device answers to a greeting."""
    theirs = handshake.decode_greeting(handshake.encode_greeting(OPERATOR))
    return handshake.encode_introduction(call, theirs, DEVICE, device.sign)


def test_both_ends_have_the_same_key_afterwards():
    """And nobody else has."""
    fresh = handshake.verify_introduction(CALL, OPERATOR, introduction(), N1.keys.sign)
    nonce = bytes(24)
    box = OPERATOR.shared_key(fresh).seal(nonce, b"ls")
    assert DEVICE.shared_key(OPERATOR.public).open(nonce, box) == b"ls"


@pytest.mark.parametrize(
    "content",
    [
        introduction(N2),  # another device of the fleet
        introduction(call=bytes(15) + b"1"),  # of another call
        introduction()[:-1],
        introduction() + b"?",
        b"",
    ],
)
def test_nobody_answers_in_the_place_of_a_device(content):
    """Not even the hub, or a neighbour."""
    with pytest.raises(TrustError, match="not signed by it"):
        handshake.verify_introduction(CALL, OPERATOR, content, N1.keys.sign)


@pytest.mark.parametrize("content", [b"", bytes(32), bytes(33)])
def test_a_greeting_needs_a_key_that_keeps_a_secret(content):
    """A point of low order would give the same key to everybody."""
    with pytest.raises(TrustError):
        handshake.decode_greeting(content)


def test_a_fresh_key_shows_only_its_public_half():
    """Keys do not end up in logs."""
    assert repr(OPERATOR) == f"EphemeralKey({OPERATOR.public})"
