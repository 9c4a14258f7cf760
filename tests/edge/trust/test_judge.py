"""`judge`, the entry point for verifying signed documents, and its invariants."""

import json
import random

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from edge import documents, envelope
from edge.documents import Command, SecretValue, Session
from edge.trust import Accepted, Known, Ledger, Refused, judge
from edge.trust.judge import CLOCK_SKEW_MAX, RULES
from tests.support import builders as a
from tests.support.strategies import values
from tests.support.verification import reason, record_accepted, replay_until_stable, sign_and_verify

N1 = a.Device("n1")
KEYS = (a.ROOT, a.OPERATOR, a.HUB, a.JOIN, N1.sign, a.STRANGER)

# One of each kind, in an order in which every one is accepted.
HISTORY = tuple(
    a.signed(each)
    for each in (
        a.trusted(),
        a.voucher(),
        a.member(N1),
        a.node(N1),
        a.deployment(),
        a.deployment("web", 2),
        a.tombstone("web", 3),
        a.secret("web/token", N1),
        a.revocation(devices=("d-9",)),
        a.assignment(N1),
        a.beacon(),
        a.report(N1),
        a.certificate_request(N1),
    )
)
NEWER = tuple(
    a.signed(each)
    for each in (
        a.trusted(2),
        a.member(N1, 2),
        a.node(N1, 2, member=a.digest(a.member(N1, 2))),
        a.deployment("web", 4),
        a.secret("web/token", N1, version=2),
        a.revocation(2, devices=("d-9", "d-8")),
        a.assignment(N1, 2),
        a.beacon(2),
        a.report(N1, 2),
        a.certificate_request(N1, 2),
    )
)
FULL_LEDGER = a.ledger_of(HISTORY)


def ledger_after(count: int) -> Ledger:
    """Return a ledger that accepted the first ``count`` documents of `HISTORY`."""
    return a.ledger_of(HISTORY[:count])


def resigned(data: bytes, keys) -> bytes:
    """Return the same document signed by others."""
    sealed = envelope.decode(data)
    return envelope.sign(sealed.payload_type, sealed.body, keys)


@pytest.mark.parametrize("index", range(len(HISTORY)))
def test_every_kind_is_accepted_once_and_then_known(index):
    ledger = ledger_after(index)
    verdict = judge(HISTORY[index], ledger, a.NOW)
    assert isinstance(verdict, Accepted)
    assert verdict.envelope == HISTORY[index]
    ledger.record(verdict)
    assert isinstance(judge(HISTORY[index], ledger, a.NOW), Known)


@pytest.mark.parametrize("data", HISTORY)
def test_every_kind_is_accepted_on_replay(data):
    index = HISTORY.index(data)
    assert isinstance(judge(data, ledger_after(index), None), Accepted)


def test_replay_skips_the_jump_limit():
    """The stored counter was reached in steps that were each within the limit."""
    ledger, far = ledger_after(9), a.assignment(N1, term=1_500_000)
    record_accepted(ledger, a.assignment(N1, term=900_000))
    record_accepted(ledger, far)
    assert reason(far, ledger_after(9)) == "counter-jump"
    assert reason(far, ledger_after(9), now=None) == "accepted"


def test_judge_does_not_change_the_ledger():
    ledger = ledger_after(4)
    before = repr(ledger)
    for data in (*HISTORY, *NEWER):
        judge(data, ledger, a.NOW)
    assert repr(ledger) == before


@pytest.mark.parametrize("data", HISTORY)
def test_rejects_an_unsigned_envelope_before_parsing(data):
    parts = {**json.loads(data), "signatures": []}
    bare = json.dumps(parts, separators=(",", ":")).encode()
    verdict = judge(bare, ledger_after(0), a.NOW)
    assert isinstance(verdict, Refused)
    assert (verdict.reason, verdict.kind) == ("unsigned", "")


@pytest.mark.parametrize("data", HISTORY)
def test_rejects_another_fleets_document(data):
    other = a.ledger_of(HISTORY)
    other.fleet = "other"
    verdict = judge(data, other, a.NOW)
    assert isinstance(verdict, Refused)
    assert verdict.reason == "wrong-fleet"


@pytest.mark.parametrize(
    "document",
    [
        SecretValue(fleet="shop", name="a/b", version=1, recipient="x", value=""),
        Session(fleet="shop", nonce="n", hub=a.HUB.public),
    ],
)
def test_rejects_embedded_kinds_on_their_own(document):
    assert reason(document, FULL_LEDGER, a.OPERATOR) == "wrong-kind"


def test_every_standalone_kind_has_a_rule():
    embedded = {Command, SecretValue, Session, documents.Grant, documents.ReleasedImage}
    assert set(documents.SHAPES.values()) - set(RULES) == embedded


@pytest.mark.parametrize("kind", documents.RESERVED)
def test_a_reserved_kind_is_malformed(kind):
    data = envelope.sign(f"{envelope.TYPE_PREFIX}{kind}.v1+json", b"{}", [a.ROOT])
    verdict = judge(data, FULL_LEDGER, a.NOW)
    assert isinstance(verdict, Refused)
    assert verdict.reason == "malformed"


# Time


def test_the_hub_rejects_a_future_dated_document():
    """It would permanently raise the fleet's time floor."""
    ahead = a.deployment(issued_at=a.NOW + CLOCK_SKEW_MAX + 1)
    assert reason(ahead, FULL_LEDGER) == "future-dated"
    nearly = a.deployment("db", issued_at=a.NOW + CLOCK_SKEW_MAX)
    assert reason(nearly, FULL_LEDGER) == "accepted"


def test_a_device_accepts_a_future_dated_document():
    """Its own clock may be wrong."""
    device = a.ledger_of(HISTORY[:4], me=N1.id, counts_uses=False)
    ahead = a.deployment(issued_at=a.NOW + 99 * a.DAY)
    assert reason(ahead, device, now=0.0) == "accepted"


def test_accepted_documents_survive_a_clock_that_went_back():
    ledger = record_accepted(ledger_after(4), a.deployment("db"))
    ledger.floor = 0.0
    assert reason(a.deployment("db"), ledger, now=0.0) == "known"
    assert reason(a.deployment("dc"), ledger, now=None) == "accepted"


# Invariants


@given(st.binary(max_size=300))
def test_random_bytes_are_rejected_without_an_exception(data):
    assert isinstance(judge(data, FULL_LEDGER, a.NOW), Refused)


@given(st.data())
def test_any_well_formed_document_gets_a_verdict(data):
    shape = data.draw(st.sampled_from(sorted(RULES, key=documents.kind_of)))
    document = data.draw(values(shape))
    keys = data.draw(st.lists(st.sampled_from(KEYS), min_size=1, max_size=4))
    ledger = data.draw(st.sampled_from([FULL_LEDGER, ledger_after(0), ledger_after(3)]))
    now = data.draw(st.sampled_from([0.0, a.NOW, 4.1e9, None]))
    for fleet in ("shop", document.fleet):
        sign_and_verify(msgspec.structs.replace(document, fleet=fleet), ledger, *keys, now=now)


@given(st.data())
def test_a_corrupted_envelope_is_never_accepted_as_new(data):
    ledger = data.draw(st.sampled_from([FULL_LEDGER, ledger_after(0), ledger_after(3)]))
    whole = data.draw(st.sampled_from(HISTORY))
    corrupted = bytearray(whole)
    corrupted[data.draw(st.integers(0, len(corrupted) - 1))] ^= data.draw(st.integers(1, 255))
    assert isinstance(judge(bytes(corrupted), ledger, a.NOW), Refused | Known)


@given(st.data())
def test_an_older_document_is_never_accepted_after_a_newer_one(data):
    ledger = a.ledger_of([*HISTORY, *NEWER])
    heads = dict(ledger.heads)
    old = data.draw(st.lists(st.sampled_from(HISTORY + NEWER), max_size=20))
    for each in old:
        for now in (a.NOW, None):
            assert not isinstance(judge(each, ledger, now), Accepted)
    assert ledger.heads == heads


@given(st.randoms(use_true_random=False))
def test_the_order_of_arrival_does_not_matter(rng: random.Random):
    everything = [*HISTORY, *NEWER]
    expected = a.ledger_of(everything)
    actual = replay_until_stable(a.empty_ledger(), everything, rng)
    assert actual.heads == expected.heads
    assert actual.deployments == expected.deployments
    assert (actual.names, actual.floor) == (expected.names, expected.floor)


@given(st.data())
def test_removing_signatures_never_makes_a_document_valid(data):
    ledger = data.draw(
        st.sampled_from([FULL_LEDGER, ledger_after(0), ledger_after(2), ledger_after(3)])
    )
    document = data.draw(st.sampled_from(HISTORY + NEWER))
    keys = data.draw(st.lists(st.sampled_from(KEYS), max_size=5, unique=True))
    fewer = [key for key in keys if data.draw(st.booleans())]
    if isinstance(judge(resigned(document, keys), ledger, a.NOW), Refused):
        verdict = judge(resigned(document, fewer), ledger, a.NOW)
        assert isinstance(verdict, Refused)


@given(st.data())
def test_the_order_of_signatures_does_not_matter(data):
    document = data.draw(st.sampled_from(HISTORY))
    keys = data.draw(st.permutations(KEYS))
    ledger = data.draw(st.sampled_from([ledger_after(0), ledger_after(3)]))
    one, other = (judge(resigned(document, k), ledger, a.NOW) for k in (KEYS, keys))
    assert type(one) is type(other)
    assert getattr(one, "reason", "") == getattr(other, "reason", "")


@given(st.data())
def test_replay_restores_the_same_heads(data):
    ledger = a.ledger_of([*HISTORY, *NEWER])
    operators = (a.operator("new", expires_at=a.NOW + 1),)
    hubs = (a.hub_site(key=a.STRANGER.public),)
    last = a.trusted(3, operators=operators, hubs=hubs, generation=2)
    record_accepted(ledger, last)
    disk = data.draw(st.permutations([*HISTORY[1:], *NEWER[1:]]))
    again = a.empty_ledger()
    for each in (HISTORY[0], NEWER[0], a.signed(last), *disk, *disk, *disk, *disk):
        verdict = judge(each, again, None)
        if isinstance(verdict, Accepted):
            again.record(verdict)
    assert again.heads == ledger.heads
