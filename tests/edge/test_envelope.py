"""DSSE envelopes and bundles: signatures, canonical encoding and limits."""

import base64
import contextlib
import hashlib
import json

import msgspec
import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from edge import envelope, sealing
from edge.envelope import Envelope, Signature
from edge.errors import WireError
from tests.support import builders as a

KIND = "application/vnd.tutti.test.v1+json"
BODY = b'{"a":1}'
SIGNED = envelope.sign(KIND, BODY, [a.ROOT, a.OPERATOR])


def modified(**changes) -> bytes:
    """Return the signed envelope with fields replaced, as compact JSON."""
    parts = {**json.loads(SIGNED), **changes}
    return json.dumps(parts, separators=(",", ":"), ensure_ascii=False).encode()


def test_pre_authentication_matches_the_dsse_example():
    encoded = envelope.pre_authentication("http://example.com/HelloWorld", b"hello world")
    assert encoded == b"DSSEv1 29 http://example.com/HelloWorld 11 hello world"


def test_lengths_count_bytes_not_characters():
    assert envelope.pre_authentication("é", b"") == "DSSEv1 2 é 0 ".encode()


@given(st.text(max_size=9), st.binary(max_size=9), st.text(max_size=9), st.binary(max_size=9))
@example("a 1 b", b"", "a", b"b")
def test_pre_authentication_is_unambiguous(kind, body, other, content):
    same = (kind, body) == (other, content)
    first = envelope.pre_authentication(kind, body)
    assert (first == envelope.pre_authentication(other, content)) == same


def test_the_digest_does_not_depend_on_signatures():
    expected = hashlib.sha256(envelope.pre_authentication(KIND, BODY)).hexdigest()
    assert envelope.decode(SIGNED).digest == f"sha256:{expected}"
    alone = envelope.sign(KIND, BODY, [a.STRANGER])
    assert envelope.decode(alone).digest == envelope.decode(SIGNED).digest


@given(st.binary(max_size=500))
def test_an_envelope_round_trips(body):
    read = envelope.decode(envelope.sign(KIND, body, [a.ROOT]))
    assert (read.payload_type, read.body) == (KIND, body)
    assert envelope.signers(read) == {a.ROOT.public}


def test_a_signature_under_the_wrong_key_id_does_not_count():
    signatures = json.loads(SIGNED)["signatures"]
    signatures[0]["keyid"] = a.STRANGER.public
    read = envelope.decode(modified(signatures=signatures))
    assert envelope.signers(read) == {a.OPERATOR.public}


def test_two_signatures_by_one_key_count_once():
    read = envelope.decode(envelope.sign(KIND, BODY, [a.ROOT, a.ROOT]))
    assert len(read.signatures) == 2
    assert len(envelope.signers(read)) == 1


@given(st.data())
def test_a_corrupted_byte_loses_a_signer_or_fails_to_decode(data):
    index = data.draw(st.integers(0, len(SIGNED) - 1))
    corrupted = bytearray(SIGNED)
    corrupted[index] ^= data.draw(st.integers(1, 255))
    try:
        read = envelope.decode(bytes(corrupted))
    except WireError:
        return
    assert len(envelope.signers(read)) < 2


@given(st.binary(max_size=200))
def test_random_bytes_raise_only_wire_errors(data):
    for reader in (envelope.decode, envelope.unbundle):
        with contextlib.suppress(WireError):
            reader(data)


@pytest.mark.parametrize(
    "data",
    [
        b" " + SIGNED,
        SIGNED + b"\n",
        SIGNED.replace(b'","payload"', b'", "payload"'),
        SIGNED.replace(b"{", b'{"payloadType":"x",', 1),
        SIGNED.replace(b"application/", b"application\\/"),
        SIGNED.replace(b"vnd", b"\\u0076nd"),
        modified(extra=1),
        modified(payload=base64.b64encode(BODY).decode()),
        modified(payload="AB"),
        modified(payload="é"),
        modified(payload=1),
        modified(signatures=None),
        modified(signatures=[{"sig": "AA", "keyid": "x"}]),
        b"[" * 100_000,
        b'{"payload":' * 20_000,
        b"\xff\xfe",
        b'{"payloadType":"\\ud800","payload":"","signatures":[]}',
        b"",
    ],
)
def test_rejects_non_canonical_envelopes(data):
    with pytest.raises(WireError):
        envelope.decode(data)


def test_an_unsigned_envelope_decodes_with_no_signers():
    assert envelope.signers(envelope.decode(modified(signatures=[]))) == frozenset()


def test_rejects_an_oversized_envelope_before_parsing():
    with pytest.raises(WireError, match="too large"):
        envelope.decode(b"[" * (envelope.ENVELOPE_MAX + 1))


def test_the_largest_payload_fits_with_all_signatures():
    keys = [a.signing_key(str(i)) for i in range(envelope.SIGNATURES_MAX)]
    whole = envelope.sign(KIND, bytes(envelope.PAYLOAD_MAX), keys)
    assert len(envelope.signers(envelope.decode(whole))) == envelope.SIGNATURES_MAX


@pytest.mark.parametrize(
    ("size", "count"), [(envelope.PAYLOAD_MAX + 1, 1), (1, envelope.SIGNATURES_MAX + 1)]
)
def test_rejects_too_large_a_payload_or_too_many_signatures(size, count):
    """Both limits bound the work that a forger can cause."""
    keys = [a.signing_key(str(i)) for i in range(count)]
    with pytest.raises(WireError):
        envelope.decode(envelope.sign(KIND, bytes(size), keys))


def test_errors_are_short_and_printable():
    """An attacker chooses the name of an unknown field."""
    name = b"\\u001b[2J\\n" * 30_000
    with pytest.raises(WireError) as caught:
        envelope.decode(b'{"' + name + b'":1}')
    message = str(caught.value)
    assert message.isprintable()
    assert len(message) < 10 * envelope.EXCERPT_MAX


@given(st.lists(st.binary(max_size=20), max_size=5))
def test_a_bundle_preserves_order_and_bytes(bodies):
    envelopes = tuple(envelope.sign(KIND, body, [a.ROOT]) for body in bodies)
    assert envelope.unbundle(envelope.bundle(envelopes)) == envelopes


def test_unbundle_does_not_validate_the_envelopes():
    """One bad envelope must not hide the good ones in the same bundle."""
    assert envelope.unbundle(b'{"documents":[1,{"a":[[]]},null]}') == (b"1", b'{"a":[[]]}', b"null")


@pytest.mark.parametrize(
    "data",
    [
        b"{}",
        b"[]",
        b'{"documents":{}}',
        b'{"documents":[],"more":1}',
        b'{"documents":[1,]}',
        b'{"documents":[' + b"[" * 100_000,
        b'{"documents":[NaN]}',
    ],
)
def test_rejects_a_malformed_bundle(data):
    with pytest.raises(WireError):
        envelope.unbundle(data)


def test_limits_a_bundles_size_and_document_count():
    with pytest.raises(WireError, match="too large"):
        envelope.unbundle(b" " * (envelope.BUNDLE_MAX + 1))
    many = envelope.bundle([b"1"] * (envelope.BUNDLE_COUNT_MAX + 1))
    with pytest.raises(WireError, match="too many"):
        envelope.unbundle(many)


def test_limits_a_bundles_signature_count():
    """Member documents have two; eight each would keep a small board busy for seconds."""
    two = envelope.sign(KIND, b"", [a.JOIN, a.STRANGER])
    members = [two] * envelope.BUNDLE_COUNT_MAX
    assert len(envelope.unbundle(envelope.bundle(members))) == len(members)
    eight = envelope.sign(KIND, b"", [a.JOIN] * envelope.SIGNATURES_MAX)
    with pytest.raises(WireError, match="signatures: too many"):
        envelope.unbundle(envelope.bundle([eight] * 129))


def test_field_names_follow_dsse():
    whole = Envelope(payload_type="t", payload="", signatures=(Signature(keyid="k", sig="s"),))
    assert json.loads(envelope.encode(whole)) == {
        "payloadType": "t",
        "payload": "",
        "signatures": [{"keyid": "k", "sig": "s"}],
    }
    assert msgspec.json.decode(envelope.encode(whole), type=Envelope) == whole
    assert sealing.to_text(b"") == ""


def test_a_key_counts_if_any_of_its_signatures_is_valid():
    sealed = envelope.decode(SIGNED)
    valid, other = sealed.signatures
    invalid = Signature(keyid=valid.keyid, sig=other.sig)

    def signers(*signatures):
        return envelope.signers(msgspec.structs.replace(sealed, signatures=signatures))

    assert signers(valid, invalid) == signers(invalid, valid) == {valid.keyid}
    assert not signers(invalid, invalid)
