"""The encrypted stream of a remote call: ordering, authenticity and flow control."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from edge.errors import WireError
from edge.remote import channel
from edge.remote.channel import (
    DataChunk,
    EndOfStream,
    FlowCreditGranted,
    RemoteCallChannel,
    RemoteCallResult,
)
from edge.remote.handshake import EphemeralKey
from tests.support import builders as a


def ends():
    """Return the operator's end of a call and the device's."""
    one, two = EphemeralKey(a.seed("one")), EphemeralKey(a.seed("two"))
    return (
        RemoteCallChannel(key=one.shared_key(two.public), is_device=False),
        RemoteCallChannel(key=two.shared_key(one.public), is_device=True),
    )


@given(st.binary(max_size=channel.CHUNK_BYTES_MAX))
def test_a_stream_arrives_complete(content):
    operator, device = ends()
    parts = [operator.encode_chunk(each) for each in (content[:9], content[9:])]
    received = [device.receive(each) for each in parts]
    assert b"".join(each.content for each in received) == content


def test_control_messages_round_trip():
    operator, device = ends()
    outcome = RemoteCallResult(reason="failed", problem="cannot")
    assert operator.receive(device.encode_end_of_stream()) == EndOfStream()
    assert operator.receive(device.encode_flow_credit()) == FlowCreditGranted()
    assert operator.receive(device.encode_call_result(outcome)) == outcome


def test_ignores_a_duplicate_record():
    """Brokers may deliver twice, and a hub may replay."""
    operator, device = ends()
    part = operator.encode_chunk(b"rm file")
    assert device.receive(part) == DataChunk(b"rm file")
    assert device.receive(part) is None


def test_a_lost_record_ends_the_call():
    operator, device = ends()
    operator.encode_chunk(b"first")
    with pytest.raises(WireError, match="lost"):
        device.receive(operator.encode_chunk(b"second"))


def test_rejects_a_reflected_record():
    """Both ends share one key."""
    operator, _ = ends()
    with pytest.raises(WireError, match="wrong key or damaged data"):
        operator.receive(operator.encode_chunk(b"ls"))


@pytest.mark.parametrize("part", [b"", b"?", bytes(8), bytes(60)])
def test_rejects_an_unauthentic_record(part):
    with pytest.raises(WireError):
        ends()[0].receive(part)


def test_sending_resumes_after_the_receiver_consumes():
    operator, device = ends()
    piece, sent = bytes(channel.CHUNK_BYTES_MAX), []
    while operator.can_send(piece):
        sent.append(operator.encode_chunk(piece))
    assert sum(map(len, sent)) <= channel.FLOW_WINDOW_BYTES
    credits_due = [device.mark_chunk_read(device.receive(each).content) for each in sent]
    for each in filter(None, credits_due):
        operator.receive(each)
    assert operator.can_send(piece)


def test_exceeding_the_credit_ends_the_call():
    operator, device = ends()
    piece = bytes(channel.CHUNK_BYTES_MAX)
    while operator.can_send(piece):
        device.receive(operator.encode_chunk(piece))
    with pytest.raises(WireError, match="flow control"):
        device.receive(operator.encode_chunk(piece))


def test_empty_chunks_use_credit():
    operator, _ = ends()
    count = 0
    while operator.can_send(b""):
        operator.encode_chunk(b"")
        count += 1
    assert count <= channel.FLOW_WINDOW_BYTES // channel.CHUNK_OVERHEAD


@pytest.mark.parametrize("content", [b"x", b"", b"e{", b"e[]", b'e{"reason":1}'])
def test_an_unknown_or_malformed_message_ends_the_call(content):
    operator, device = ends()
    with pytest.raises(WireError):
        device.receive(operator.seal(content))


def read_all(sender, receiver, piece):
    """Send as much as the window allows, then read it; return the bytes sent and acknowledged."""
    records = []
    while sender.can_send(piece):
        records.append(sender.encode_chunk(piece))
    credits_due = [receiver.mark_chunk_read(receiver.receive(each).content) for each in records]
    credits_due.append(receiver.encode_flow_credit())
    read = sum(sender.receive(each).read for each in filter(None, credits_due))
    return len(records) * channel.flow_credit_cost(piece), read


def test_a_sender_of_small_chunks_keeps_the_narrow_window():
    """It may be release 0.6.0, which cannot read a wide credit."""
    operator, device = ends()
    read_all(operator, device, bytes(channel.CHUNK_BYTES_MIN))
    assert not device.can_widen
    assert operator.send_credit == channel.NARROW_WINDOW_BYTES


@pytest.mark.parametrize("is_wide", [False, True])
def test_large_chunks_are_acknowledged_exactly_in_either_window(is_wide):
    operator, device = ends()
    for _ in range(3):
        sent, read = read_all(operator, device, bytes(channel.CHUNK_BYTES_MAX))
        assert sent == read
        if is_wide and device.can_widen:
            device.widen()
    window = channel.WIDE_WINDOW_BYTES if is_wide else channel.NARROW_WINDOW_BYTES
    assert operator.send_credit == window
