"""A stream without holes, without strangers, and never more than there is room for."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from edge.errors import WireError
from edge.remote import channel
from edge.remote.channel import CallChannel, CallEnd, CreditGranted, DataChunk, EndOfStream
from edge.remote.handshake import EphemeralKey
from tests.support import builders as a


def ends():
    """Return the operator's end of a call and the device's."""
    one, two = EphemeralKey(a.seed("one")), EphemeralKey(a.seed("two"))
    return (
        CallChannel(key=one.shared_key(two.public), is_device=False),
        CallChannel(key=two.shared_key(one.public), is_device=True),
    )


@given(st.binary(max_size=5 * channel.CHUNK_MAX))
def test_a_stream_arrives_whole(content):
    """However long it is."""
    operator, device = ends()
    parts = [operator.encode_chunk(each) for each in channel.split_chunks(content)]
    heard = [device.receive(each) for each in parts]
    assert b"".join(each.content for each in heard) == content


def test_every_word_arrives_as_what_it_is():
    """A stream has more than bytes."""
    operator, device = ends()
    how = CallEnd(reason="failed", problem="cannot")
    assert operator.receive(device.encode_end_of_stream()) == EndOfStream()
    assert operator.receive(device.encode_credit()) == CreditGranted()
    assert operator.receive(device.encode_end(how)) == how


def test_a_part_that_comes_again_is_passed_over():
    """Brokers deliver twice, and a hub may replay."""
    operator, device = ends()
    part = operator.encode_chunk(b"rm file")
    assert device.receive(part) == DataChunk(b"rm file")
    assert device.receive(part) is None


def test_a_lost_part_ends_the_call():
    """Or a copied file would have a hole."""
    operator, device = ends()
    operator.encode_chunk(b"first")
    with pytest.raises(WireError, match="lost"):
        device.receive(operator.encode_chunk(b"second"))


def test_nobody_hears_his_own_words_from_the_hub():
    """Both ends have one key."""
    operator, _ = ends()
    with pytest.raises(WireError, match="not from the peer"):
        operator.receive(operator.encode_chunk(b"ls"))


@pytest.mark.parametrize("part", [b"", b"?", bytes(8), bytes(60)])
def test_what_was_not_sealed_here_is_refused(part):
    """The broker is a stranger."""
    with pytest.raises(WireError):
        ends()[0].receive(part)


def test_a_stream_stops_until_somebody_reads():
    """And goes on when somebody does."""
    operator, device = ends()
    piece, sent = bytes(channel.CHUNK_MAX), []
    while operator.can_send(piece):
        sent.append(operator.encode_chunk(piece))
    assert sum(map(len, sent)) <= channel.WINDOW_BYTES
    words = [device.consume(device.receive(each).content) for each in sent]
    for each in filter(None, words):
        operator.receive(each)
    assert operator.can_send(piece)


def test_who_sends_more_than_there_is_room_for_is_cut_off():
    """A hub or a device has to hold what nobody takes."""
    operator, device = ends()
    piece = bytes(channel.CHUNK_MAX)
    while operator.can_send(piece):
        device.receive(operator.encode_chunk(piece))
    with pytest.raises(WireError, match="flow control"):
        device.receive(operator.encode_chunk(piece))


def test_even_empty_pieces_take_room():
    """They take memory, too."""
    operator, _ = ends()
    count = 0
    while operator.can_send(b""):
        operator.encode_chunk(b"")
        count += 1
    assert count <= channel.WINDOW_BYTES // channel.CHUNK_OVERHEAD


@pytest.mark.parametrize("content", [b"x", b"", b"e{", b"e[]", b'e{"reason":1}'])
def test_a_word_that_nobody_knows_ends_the_call(content):
    """Half of a stream is worse than none."""
    operator, device = ends()
    with pytest.raises(WireError):
        device.receive(operator.seal(content))
