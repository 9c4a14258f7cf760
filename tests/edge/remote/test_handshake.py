"""The authenticated key exchange of a remote call."""

import pytest

from edge.errors import TrustError
from edge.remote import handshake
from edge.remote.handshake import EphemeralKey
from tests.support import builders as a

CALL = bytes(16)
N1, N2 = a.Device("n1"), a.Device("n2")
OPERATOR, DEVICE = EphemeralKey(a.seed("one")), EphemeralKey(a.seed("two"))


def introduction(device=N1, call=CALL):
    """Return a device's reply to a greeting."""
    theirs = handshake.decode_operator_hello(handshake.encode_operator_hello(OPERATOR))
    return handshake.encode_device_hello(call, theirs, DEVICE, device.sign)


def test_both_ends_derive_the_same_key():
    fresh = handshake.verify_device_hello(CALL, OPERATOR, introduction(), N1.keys.sign)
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
def test_rejects_an_introduction_not_signed_by_the_device_for_this_call(content):
    with pytest.raises(TrustError, match="not signed by it"):
        handshake.verify_device_hello(CALL, OPERATOR, content, N1.keys.sign)


@pytest.mark.parametrize("content", [b"", bytes(32), bytes(33)])
def test_rejects_a_greeting_with_an_invalid_or_weak_key(content):
    """A point of low order would give the same key to everybody."""
    with pytest.raises(TrustError):
        handshake.decode_operator_hello(content)


def test_repr_shows_only_the_public_key():
    assert repr(OPERATOR) == f"EphemeralKey({OPERATOR.public})"
