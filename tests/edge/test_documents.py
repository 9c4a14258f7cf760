"""Canonical encoding, streams and counters of every kind of document."""

import json

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from edge import documents, envelope, sealing
from edge.documents import Command, Document, KeySet, SecretValue, Session
from edge.errors import WireError
from edge.trust import grants
from tests.support import builders as a
from tests.support import deploy_keys
from tests.support.strategies import values

N1 = a.Device("n1")
ONE_OF_EACH: tuple[Document, ...] = (
    a.trusted(),
    a.deployment(),
    a.tombstone(),
    a.voucher(),
    a.member(N1),
    a.node(N1),
    a.secret("web/token", N1),
    SecretValue(fleet="shop", name="web/token", version=1, recipient=N1.id, value=""),
    a.revocation(),
    a.assignment(N1),
    a.beacon(),
    a.report(N1),
    Session(fleet="shop", nonce="n", hub=a.HUB.public),
    Command(
        fleet="shop",
        device=N1.id,
        nonce=a.HUB.public,
        key=a.HUB.public,
        call="exec",
        issued_at=a.NOW,
    ),
    a.certificate_request(N1),
    a.plan(N1, slots=(a.plan_slot("web/web.1", N1),)),
    a.voters(N1),
    a.maintenance(),
    a.site_settings(),
    a.site_network(),
    a.site_record(),
    a.site_stop(),
    a.integration(),
    a.control(),
    deploy_keys.key_list(),
    grants.grant_of(deploy_keys.granted()),
    grants.released_image(deploy_keys.granted(), "web", a.image()),
    a.upgrade(),
)
SHAPES = tuple(documents.SHAPES.values())
any_document = st.sampled_from(SHAPES).flatmap(values)


def kind(document: Document) -> str:
    """Return the payload type of a document."""
    return documents.type_of(document)


def is_rejected(document: Document, body: bytes) -> bool:
    """Return whether ``body`` is refused as this kind of document."""
    try:
        documents.parse(kind(document), body)
    except WireError:
        return True
    return False


def test_the_examples_cover_every_document_type():
    assert {type(each) for each in ONE_OF_EACH} == set(SHAPES)


@pytest.mark.parametrize("document", ONE_OF_EACH, ids=kind)
def test_an_example_document_round_trips(document):
    assert documents.parse(kind(document), documents.encode(document)) == document


@given(st.data())
def test_any_signed_document_round_trips_to_the_same_bytes(data):
    document = data.draw(any_document)
    read = envelope.decode(documents.sign(document, a.ROOT))
    again = documents.parse(read.payload_type, read.body)
    assert again == document
    assert documents.encode(again) == read.body


@given(st.data())
def test_a_changed_byte_gives_another_document_or_an_error(data):
    document = data.draw(st.sampled_from(ONE_OF_EACH))
    body = bytearray(documents.encode(document))
    body[data.draw(st.integers(0, len(body) - 1))] ^= data.draw(st.integers(1, 255))
    try:
        other = documents.parse(kind(document), bytes(body))
    except WireError:
        return
    assert other != document


@given(st.sampled_from(sorted(documents.SHAPES)), st.binary(max_size=200))
def test_random_bytes_raise_only_wire_errors(payload_type, body):
    with pytest.raises(WireError):
        documents.parse(payload_type, body)


@pytest.mark.parametrize("document", ONE_OF_EACH, ids=kind)
def test_rejects_a_payload_under_another_payload_type(document):
    """The payload names its kind too, so the envelope's type cannot be swapped."""
    for other in set(SHAPES) - {type(document)}:
        with pytest.raises(WireError):
            documents.parse(documents.payload_type(other), documents.encode(document))


@pytest.mark.parametrize("document", ONE_OF_EACH, ids=kind)
def test_rejects_unknown_fields_except_in_status_reports(document):
    """A device must never act on a partly understood instruction."""
    body = documents.encode(document)[:-1] + b',"later":1}'
    if type(document) in documents.TOLD:
        assert documents.parse(kind(document), body) == document
    else:
        with pytest.raises(WireError, match="unknown field `later`"):
            documents.parse(kind(document), body)


@pytest.mark.parametrize("document", ONE_OF_EACH, ids=kind)
def test_rejects_a_payload_without_its_type_field(document):
    """Omitting the field would be a second encoding."""
    parts = json.loads(documents.encode(document))
    del parts["type"]
    assert is_rejected(document, json.dumps(parts, separators=(",", ":")).encode())


@pytest.mark.parametrize("reserved", documents.RESERVED)
def test_rejects_reserved_kinds(reserved):
    with pytest.raises(WireError, match="no such document type"):
        documents.parse(f"{envelope.TYPE_PREFIX}{reserved}.v1+json", b"{}")


@pytest.mark.parametrize("payload_type", ["", "x" * 100_000, "\x1b[2J", "application/json"])
def test_the_error_for_an_unknown_type_is_short_and_printable(payload_type):
    with pytest.raises(WireError) as caught:
        documents.parse(payload_type, b"{}")
    assert str(caught.value).isprintable()
    assert len(str(caught.value)) < 200


DEPLOYMENT = documents.encode(a.deployment())


@pytest.mark.parametrize(
    ("original", "replacement"),
    [
        (b'"version":1', b'"version":1,"version":1'),
        (b'"version":1', b'"version":2,"version":1'),
        (b'"version":1', b'"version":1.0'),
        (b'"version":1', b'"version":01'),
        (b'"version":1', b'"version":1e0'),
        (b'"version":1', b'"version":true'),
        (b'"version":1', b'"version":"1"'),
        (b'"version":1', b'"version":-1'),
        (b'"version":1', b'"version":9007199254740992'),
        (b'"version":1', b'"version":18446744073709551617'),
        (b'"version":1', b'"version":NaN'),
        (b'"version":1', b'"version":1e400'),
        (b'"version":1', b'"version":' + b"9" * 10_000),
        (b'"version":1', b'"version":1,"parent":""'),
        (b'"version":1', b'"version":' + b"[" * 50_000),
        (b'"issued_at":1800000000.0', b'"issued_at":1800000000'),
        (b'"issued_at":1800000000.0', b'"issued_at":1.8e9'),
        (b'"issued_at":1800000000.0', b'"issued_at":NaN'),
        (b'"issued_at":1800000000.0', b'"issued_at":Infinity'),
        (b'"issued_at":1800000000.0', b'"issued_at":1e400'),
        (b'"issued_at":1800000000.0', b'"issued_at":1e16'),
        (b'"issued_at":1800000000.0', b'"issued_at":-0.0'),
        (b'"issued_at":1800000000.0', b'"issued_at":-1.0'),
        (b'"issued_at":1800000000.0', b'"issued_at":null'),
        (b'"tag":"1"', b'"tag":"\\u0031"'),
        (b'"tag":"1"', b'"tag":"\\ud800"'),
        (b'"tag":"1"', b'"tag":"\xff"'),
        (b'"tag":"1"', b'"tag":"\xed\xa0\x80"'),
        (b'"tag":"1"', b'"tag":"' + b"1" * 257 + b'"'),
        (b'"tag":"1"', b'"tag": "1"'),
        (b'"replicas":1', b'"replicas":1,"stop_after":10.0'),
        (b'"replicas":1', b'"replicas":1,"stop_after":-0.0'),
        (b'"replicas":1', b'"replicas":1,"resources":{}'),
        (b'"replicas":1', b'"replicas":1,"resources":{"cpus":0.0}'),
        (b'"replicas":1', b'"replicas":1,"require":{"b":"1","a":"1"}'),
        (b'"replicas":1', b'"replicas":1,"require":{"a":"1","a":"2"}'),
        (b'"replicas":1', b'"replicas":1,"init":null'),
        (b'"fleet":"shop"', b'"fleet":"shop\\n"'),
        (b'"fleet":"shop","name":"web"', b'"name":"web","fleet":"shop"'),
    ],
)
def test_rejects_non_canonical_payloads(original, replacement):
    """Duplicate keys, odd numbers, escapes, explicit defaults and another key order."""
    assert original in DEPLOYMENT
    assert is_rejected(a.deployment(), DEPLOYMENT.replace(original, replacement, 1))


def test_sanitises_field_names_in_errors():
    """An attacker chooses the field name."""
    with pytest.raises(WireError) as caught:
        documents.parse(kind(a.beacon()), b'{"\\u001b[2J\\n":1}')
    assert str(caught.value).isprintable()


@pytest.mark.parametrize(
    ("document", "stream", "counter"),
    [
        (a.trusted(3), "trust", (3,)),
        (a.deployment("web", 4), "deployment/web", (4,)),
        (a.tombstone("web", 5), "deployment/web", (5,)),
        (a.voucher("v9"), "voucher/v9", (1,)),
        (a.member(N1, 2), f"member/{N1.id}", (2,)),
        (a.node(N1, 6), f"node/{N1.id}", (6,)),
        (a.secret("web/token", N1, version=7), f"secret/web/token/{N1.id}", (7,)),
        (a.revocation(8), "revocation", (8,)),
        (a.assignment(N1, 9), f"assignment/{N1.id}", (1, 1, 9)),
        (a.beacon(10), "beacon", (1, 1, 10)),
        (a.report(N1, 11), f"report/{N1.id}", (1, 11)),
        (a.certificate_request(N1, 12), "certificate/n1", (12,)),
        (ONE_OF_EACH[7], "", ()),
        (ONE_OF_EACH[12], "", ()),
    ],
)
def test_each_kind_has_the_expected_stream_and_counter(document, stream, counter):
    """A tombstone shares its deployment's stream; embedded documents have none."""
    assert (document.stream, document.counter) == (stream, counter)


@given(st.data())
def test_only_deployments_and_tombstones_share_a_stream(data):
    first, second = data.draw(any_document), data.draw(any_document)
    if first.stream and first.stream == second.stream:
        kinds = {documents.kind_of(type(each)) for each in (first, second)}
        assert len(kinds) == 1 or kinds == {"deployment", "tombstone"}


@pytest.mark.parametrize(
    "subject", ["Hub", "view.", "view.+", "view.a/b", "#", "operator:x", "a\n", "view.A"]
)
def test_a_certificate_subject_must_be_a_node_or_a_viewer(subject):
    """The subject becomes an MQTT user name that the broker's ACL patterns trust."""
    request = msgspec.structs.replace(a.certificate_request(N1), subject=subject)
    with pytest.raises(WireError):
        documents.sign(request, N1.sign)


@pytest.mark.parametrize("threshold", [0, envelope.SIGNATURES_MAX // 2 + 1])
def test_a_threshold_is_at_most_half_the_signature_limit(threshold):
    """Old and new root keys sign one envelope, so a higher one could not be rotated."""
    keys = KeySet(keys=(a.ROOT.public,), threshold=threshold)
    with pytest.raises(WireError):
        documents.sign(a.trusted(root=keys), a.ROOT)


def test_signs_an_integer_in_a_float_field_as_a_float():
    signed = envelope.decode(documents.sign(a.beacon(at=5), a.HUB))
    assert b'"at":5.0' in signed.body


def test_explicit_defaults_are_signed_like_omitted_ones():
    """The manifest reader may fill in every field."""
    explicit = a.deployment(workloads=(a.workload("web", stop_after=float("10")),))
    assert documents.sign(explicit, a.OPERATOR) == documents.sign(a.deployment(), a.OPERATOR)


@pytest.mark.parametrize(
    "document",
    [
        a.deployment("Not-a-name"),
        a.deployment(issued_at=float("nan")),
        a.deployment(issued_at=float("inf")),
        a.deployment(workloads=()),
        a.beacon(-1),
        a.voucher(key="A" * 42 + "B"),
    ],
)
def test_refuses_to_sign_an_invalid_document(document):
    with pytest.raises(WireError):
        documents.sign(document, a.OPERATOR)


def test_identity_uses_the_canonical_encoding():
    """People compare root's fingerprint, so it must not depend on the writer."""
    keys = KeySet(keys=(a.ROOT.public,))
    assert documents.identity(keys) == documents.identity(KeySet(keys=keys.keys, threshold=1))
    assert documents.identity(keys) != documents.identity(KeySet(keys=(a.HUB.public,)))
    assert documents.identity(keys).startswith("sha256:")


def test_payload_types_contain_kind_and_schema_version():
    assert documents.payload_type(documents.Trust) == "application/vnd.tutti.trust.v1+json"
    assert len(documents.SHAPES) == len({documents.kind_of(each) for each in SHAPES})


def test_a_secrets_box_contains_a_signed_value():
    secret = a.secret("web/token", N1, b"value")
    opened = N1.seal.open(sealing.from_text(secret.box))
    inside = envelope.decode(opened)
    assert isinstance(documents.parse(inside.payload_type, inside.body), SecretValue)
