"""Every kind of malformed input gives the caller's error, or None."""

import gc

import msgspec
import pytest

from edge.errors import StoreError, WireError
from edge.util import decoding

DEPTH = 100_000
MALFORMED = {
    "empty": (b"", decoding.JSON),
    "truncated": (b'["a"', decoding.JSON),
    "wrong type": (b"{}", decoding.JSON),
    "invalid UTF-8": (b'["\xff"]', decoding.JSON),
    "deep nesting": (b"[" * DEPTH + b"]" * DEPTH, decoding.JSON),
    "invalid UTF-8 in MessagePack": (b"\x91\xa1\xff", decoding.MSGPACK),
    "deep MessagePack": (b"\x91" * DEPTH + b"\x90", decoding.MSGPACK),
}


class Strict(msgspec.Struct, forbid_unknown_fields=True):
    pass


@pytest.mark.parametrize("codec", [decoding.JSON, decoding.MSGPACK])
def test_valid_input_is_decoded(codec):
    data = codec.encode([1, 2])
    assert decoding.decode(data, tuple[int, ...], "unused", codec=codec) == (1, 2)
    assert decoding.try_decode(data, tuple[int, ...], codec=codec) == (1, 2)


@pytest.mark.parametrize("case", MALFORMED)
def test_malformed_input_is_refused(case, request):
    gc.disable()  # the finalisers of other tests' garbage would fail at the recursion limit
    request.addfinalizer(gc.enable)
    data, codec = MALFORMED[case]
    assert decoding.try_decode(data, list, codec=codec) is None
    with pytest.raises(StoreError, match=r"^the place: "):
        decoding.decode(data, list, "the place", codec=codec, raises=StoreError)


def test_input_that_an_error_quotes_is_short_and_printable():
    with pytest.raises(WireError) as caught:
        decoding.decode(msgspec.json.encode({"\x1b[2J" * 1000: 1}), Strict, "x")
    assert str(caught.value).isprintable()
    assert len(str(caught.value)) < 1000
