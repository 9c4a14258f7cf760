"""Buffering of devices' replies to remote calls."""

from contextlib import suppress
from http import HTTPStatus

import pytest

from edge.errors import RequestError
from edge.remote.channel import CHUNK_BYTES_MAX, WIDE_WINDOW_BYTES
from hub.calls.mailboxes import (
    REMOTE_CALL_IDLE_TIMEOUT,
    REMOTE_CALLS_MAX,
    REPLY_BUFFER_MAX_BYTES,
    WIDE_CALL_WEIGHT,
    WIDE_CALLS_MAX,
    ReplyBuffers,
)

CALL = bytes(16)
FRAME = CALL + b"\x03..."


@pytest.fixture
def boxes():
    """Mailboxes with one open call to n1."""
    result = ReplyBuffers()
    result.open(CALL, "n1", 0.0)
    return result


def test_fetched_frames_stay_until_acknowledged(boxes):
    """The connection may break during the response."""
    assert boxes.put("n1", FRAME)
    box = boxes.find(CALL, "n1")
    assert boxes.fetch(box, 0, 1.0) == (FRAME,) == boxes.fetch(box, 0, 1.0)
    assert boxes.fetch(box, box.last, 1.0) == ()
    assert (box.size, box.last) == (0, 1)


def test_accepts_frames_only_from_the_called_device(boxes):
    assert not boxes.put("n2", FRAME)
    assert not boxes.put("n1", bytes(15) + b"?\x03")
    with pytest.raises(RequestError):
        boxes.find(CALL, "n2")


def test_full_mailbox_closes_its_call(boxes):
    while boxes.put("n1", CALL + bytes(REPLY_BUFFER_MAX_BYTES // 4)):
        pass
    with pytest.raises(RequestError, match="has ended"):
        boxes.find(CALL, "n1")


def test_abandoned_calls_are_closed_at_the_limit(boxes):
    for number in range(1, REMOTE_CALLS_MAX):
        boxes.open(number.to_bytes(16, "big"), "n1", 1.0)
    with pytest.raises(RequestError) as busy:
        boxes.open(b"?" * 16, "n1", 1.0)
    assert busy.value.status == HTTPStatus.SERVICE_UNAVAILABLE
    boxes.open(b"?" * 16, "n1", REMOTE_CALL_IDLE_TIMEOUT + 1.0)
    assert len(boxes.boxes) == 1


def test_opening_a_call_twice_keeps_its_mailbox(boxes):
    boxes.put("n1", FRAME)
    boxes.open(CALL, "n1", 2.0)
    assert boxes.find(CALL, "n1").last == 1


def test_disconnect_closes_all_but_just_opened_calls(boxes):
    boxes.open(b"?" * 16, "n1", 9.0)
    boxes.close_device_calls("n1", 10.0)
    assert list(boxes.boxes) == [b"?" * 16]


@pytest.mark.parametrize("count", [WIDE_CALLS_MAX * 2, REMOTE_CALLS_MAX - 5])
def test_wide_calls_do_not_raise_the_limit_of_all_buffers(count):
    boxes = ReplyBuffers()
    calls = [number.to_bytes(16) for number in range(count)]
    for call in calls:
        boxes.open(call, "n1", 0.0)
    for call in calls:
        boxes.put("n1", call + bytes(CHUNK_BYTES_MAX))
    with suppress(RequestError):
        for number in range(count, 2 * REMOTE_CALLS_MAX):
            boxes.open(number.to_bytes(16), "n1", 0.0)
    assert 0 < len(boxes.wide) <= WIDE_CALLS_MAX
    assert len(boxes.boxes) + (WIDE_CALL_WEIGHT - 1) * len(boxes.wide) == REMOTE_CALLS_MAX


def test_a_wide_call_holds_two_wide_windows_until_it_is_closed(boxes):
    for _ in range(2 * WIDE_WINDOW_BYTES // CHUNK_BYTES_MAX + 1):
        assert boxes.put("n1", CALL + bytes(CHUNK_BYTES_MAX))
    boxes.close_buffer(CALL)
    assert not boxes.wide
