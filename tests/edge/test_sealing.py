"""Base64url, signatures and sealed boxes, including malformed and weak keys."""

import pytest
from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey
from hypothesis import given
from hypothesis import strategies as st

from edge import sealing
from edge.errors import TrustError
from tests.support import builders as a

SIGN = a.signing_key("someone")
OPEN = a.opening_key("someone")
L = 2**252 + 27742317777372353535851937790883648493  # order of the Ed25519 group
P = 2**255 - 19

# Points of low order on Curve25519 and their alternative encodings: cr.yp.to/ecdh.html.
LOW_ORDER = [
    0,
    1,
    325606250916557431795983626356110631294008115727848805560023387167927233504,
    39382357235489614581723060781553021112529911719440698176882885853963445705823,
    P - 1,
    P,
    P + 1,
]


@given(st.binary(max_size=200))
def test_base64url_round_trips(data):
    assert sealing.from_text(sealing.to_text(data)) == data


@given(st.text(max_size=60))
def test_decoded_text_encodes_to_the_same_text(text):
    try:
        data = sealing.from_text(text)
    except ValueError:
        return
    assert sealing.to_text(data) == text


@pytest.mark.parametrize("text", ["AB", "A", "AA==", "A A", "AA\n", "++++", "é", "AAB"])
def test_rejects_non_canonical_base64url(text):
    with pytest.raises(ValueError, match=r".+"):
        sealing.from_text(text)


@given(st.binary(max_size=300))
def test_a_signature_is_valid_only_for_its_message_and_key(message):
    signature = sealing.to_text(SIGN.sign(message))
    assert sealing.is_signed(SIGN.public, message, signature)
    assert not sealing.is_signed(SIGN.public, message + b"!", signature)
    assert not sealing.is_signed(a.STRANGER.public, message, signature)


@pytest.mark.parametrize("signature", ["", "AAAA", "not base64!", "A" * 86, "A" * 200])
def test_a_malformed_signature_is_invalid(signature):
    assert not sealing.is_signed(SIGN.public, b"m", signature)


@pytest.mark.parametrize("public", ["", "A", "hint", "A" * 42 + "B", "é" * 43])
def test_a_malformed_key_verifies_nothing(public):
    assert not sealing.is_signed(public, b"m", sealing.to_text(SIGN.sign(b"m")))


def test_rejects_a_malleable_signature():
    """Careless libraries accept S + L like S, which would give a second valid envelope."""
    signature = SIGN.sign(b"m")
    second = int.from_bytes(signature[32:], "little") + L
    malleated = signature[:32] + second.to_bytes(32, "little")
    assert not sealing.is_signed(SIGN.public, b"m", sealing.to_text(malleated))


@pytest.mark.parametrize(
    "point", [bytes(32), b"\x01" + bytes(31), b"\xec" + b"\xff" * 30 + b"\x7f"]
)
def test_a_low_order_key_verifies_nothing(point):
    """Under such a key, a signature of zeros would be valid for many messages."""
    for signature in (bytes(64), point + bytes(32)):
        text = sealing.to_text(signature)
        assert not sealing.is_signed(sealing.to_text(point), b"m", text)


@given(st.binary(max_size=300))
def test_only_the_recipients_key_opens_a_box(content):
    box = sealing.seal(OPEN.public, content)
    assert OPEN.open(box) == content
    with pytest.raises(TrustError) as caught:
        a.opening_key("else").open(box)
    assert caught.value.reason == "not-sealed-to-us"


@pytest.mark.parametrize("box", [b"", b"short", bytes(48), bytes(1000)])
def test_a_malformed_box_raises_trust_error(box):
    with pytest.raises(TrustError, match="cannot open"):
        OPEN.open(box)


@given(st.data())
def test_a_corrupted_box_does_not_open(data):
    box = bytearray(sealing.seal(OPEN.public, b"value"))
    index = data.draw(st.integers(0, len(box) - 1))
    box[index] ^= data.draw(st.integers(1, 255))
    with pytest.raises(TrustError):
        OPEN.open(bytes(box))


@pytest.mark.parametrize("point", LOW_ORDER)
@pytest.mark.parametrize("top_bit", [0, 2**255])
def test_refuses_to_seal_to_a_low_order_key(point, top_bit):
    """Anyone would know the shared secret, and a member may list any bytes as its key."""
    public = sealing.to_text((point | top_bit).to_bytes(32, "little"))
    assert not sealing.can_seal(public)
    with pytest.raises(TrustError, match="cannot seal"):
        sealing.seal(public, b"value")


@pytest.mark.parametrize("public", ["", "A" * 42, "A" * 42 + "B", "AAAA", "é" * 43])
def test_refuses_to_seal_to_a_malformed_key(public):
    assert not sealing.can_seal(public)
    with pytest.raises(TrustError):
        sealing.seal(public, b"value")


def test_can_seal_to_an_ordinary_key():
    assert sealing.can_seal(OPEN.public)


def test_keys_are_deterministic_and_repr_hides_the_seed():
    assert a.signing_key("x").public == a.signing_key("x").public
    for key in (SIGN, OPEN):
        assert key.public in repr(key)
        assert sealing.to_text(key.seed) not in repr(key)
        assert repr(key.seed) not in repr(key)


@given(st.binary(min_size=32, max_size=32))
def test_exchange_public_matches_openssl(private):
    other = X25519PrivateKey.from_private_bytes(private).public_key()
    exchanged = sealing.from_text(sealing.exchange_public(private))
    assert exchanged == other.public_bytes_raw()


@pytest.mark.parametrize("length", [0, 31, 33])
def test_rejects_a_private_key_of_the_wrong_length(length):
    """Libsodium would read past the end of it."""
    with pytest.raises(ValueError, match="cannot use"):
        sealing.exchange_public(bytes(length))


@pytest.mark.parametrize(
    ("text", "expected"), [("A" * 43, True), ("A" * 42 + "B", False), ("A", False)]
)
def test_is_key_accepts_only_canonical_keys(text, expected):
    assert sealing.is_key(text) is expected


def test_a_signing_key_opens_a_box_sealed_to_its_exchange_key():
    box = sealing.seal(sealing.exchange_of(SIGN.public), b"keys")
    assert SIGN.open(box) == b"keys"
    with pytest.raises(TrustError):
        a.signing_key("other").open(box)


@pytest.mark.parametrize("text", ["", "x", "A" * 43, sealing.to_text(bytes(31))])
def test_exchange_of_rejects_an_invalid_signing_key(text):
    with pytest.raises(TrustError, match="no signing key"):
        sealing.exchange_of(text)
