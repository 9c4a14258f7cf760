"""Resending of documents that a hub has lost."""

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from edge import envelope
from node.uplink import recovery
from tests.support import builders
from tests.support.builders import signed

WEB, SHOP = (signed(builders.deployment(name=name)) for name in ("web", "shop"))
STORED = {"deployment/web": (WEB,), "deployment/shop": (SHOP,)}


def resent(*streams: str) -> list[bytes]:
    result = recovery.pack_document_batches(streams, STORED, STORED.__getitem__)
    return [each for message in result for each in envelope.unbundle(message)]


def test_requested_documents_are_sent_in_request_order():
    assert resent("deployment/shop", "deployment/web") == [SHOP, WEB]


def test_unknown_streams_are_omitted():
    """A stream name becomes a file name."""
    assert resent("deployment/web", "deployment/till", "../heads") == [WEB]
    assert resent() == []


def test_many_documents_are_split_into_several_bundles():
    many = {f"deployment/w{n}": (WEB * 1,) for n in range(900)}
    messages = list(recovery.pack_document_batches(many, many, many.__getitem__))
    assert len(messages) > 1
    taken = [each for message in messages for each in envelope.unbundle(message)]
    assert taken == [WEB] * 900


@pytest.mark.parametrize(
    ("payload", "streams"),
    [
        (b'{"streams":["trust","node/d-1","trust"]}', ("trust", "node/d-1")),
        (b'{"streams":[]}', ()),
        (b"{}", ()),
        (b"", ()),
        (b'{"streams":"trust"}', ()),
        (b'{"streams":[1]}', ()),
        (b"[" * 10_000, ()),
    ],
)
def test_request_is_a_list_of_unique_streams(payload, streams):
    assert recovery.requested_document_names(payload) == streams


WORDS = st.lists(st.text(max_size=3) | st.integers() | st.none(), max_size=300)


@given(
    st.binary(max_size=200) | WORDS.map(lambda command: msgspec.json.encode({"streams": command}))
)
def test_arbitrary_requests_give_a_bounded_list(payload):
    streams = recovery.requested_document_names(payload)
    assert all(isinstance(each, str) for each in streams)
    assert len(streams) == len(set(streams)) <= recovery.MAX_REQUESTED_DOCUMENTS


@pytest.mark.parametrize(
    ("payload", "number"),
    [
        (b'{"streams":[],"behind":12}', 12),
        (b'{"streams":["trust"]}', 0),
        (b'{"behind":-1}', 0),
        (b'{"behind":1000000}', 0),
        (b"\xff", 0),
    ],
)
def test_hub_boot_number_is_accepted_within_limits(payload: bytes, number: int):
    """A hub must not be able to exhaust the counter."""
    assert recovery.boot_number_known_to_hub(payload) == number
