"""The signature cache never changes a verdict."""

import pytest
from msgspec.structs import replace

from edge import documents, envelope, trust
from edge.ctl.home.signature_cache import SignatureCache
from edge.trust import Accepted, Refused
from tests.support import builders as a

WEB = a.signed(a.deployment("web", 1))
GENUINE = envelope.decode(WEB)
INVALID = replace(GENUINE.signatures[0], keyid=a.ROOT.public)


def fleet(*more):
    return a.ledger_of([*a.enrolled(a.Device("n1")), *more])


def reloaded_after(*envelopes):
    cache = SignatureCache()
    for data in envelopes:
        cache.verify(data, fleet(), a.NOW)
    return SignatureCache(cache.take_unsaved())


@pytest.mark.parametrize(
    "data",
    [
        WEB,
        WEB + b" ",
        documents.sign(a.deployment("web", 1), a.ROOT),
        envelope.encode(replace(GENUINE, signatures=(INVALID,))),
        envelope.encode(replace(GENUINE, signatures=(*GENUINE.signatures, INVALID))),
    ],
    ids=["genuine", "not canonical", "other signer", "invalid", "partly invalid"],
)
def test_the_verdict_is_the_same_as_without_the_cache(data):
    cache = reloaded_after(WEB, data)
    assert cache.verify(data, fleet(), a.NOW) == trust.judge(data, fleet(), a.NOW)


def test_a_cached_document_is_refused_once_it_is_outdated_or_its_key_has_expired():
    cache = reloaded_after(WEB)
    assert isinstance(cache.verify(WEB, fleet(a.signed(a.deployment("web", 2))), a.NOW), Refused)
    assert isinstance(cache.verify(WEB, fleet(), a.NOW * 2), Refused)


def test_a_damaged_cache_is_ignored():
    assert isinstance(SignatureCache(b"[\xff").verify(WEB, fleet(), a.NOW), Accepted)
