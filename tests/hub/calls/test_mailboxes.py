"""Answers wait for an operator's program, within limits."""

import pytest

from edge.errors import RequestError
from hub.calls import mailboxes
from hub.calls.mailboxes import CALLS_MAX, IDLE_TIMEOUT, MAILBOX_MAX, Mailboxes

CALL = bytes(16)
FRAME = CALL + b"\x03..."


@pytest.fixture
def boxes():
    """One call with n1."""
    found = Mailboxes()
    found.open(CALL, "n1", 0.0)
    return found


def test_what_was_fetched_stays_until_it_is_said_to_have_come(boxes):
    """A connection may break under the answer."""
    assert boxes.put("n1", FRAME)
    box = boxes.find(CALL, "n1")
    assert boxes.fetch(box, 0, 1.0) == (FRAME,) == boxes.fetch(box, 0, 1.0)
    assert boxes.fetch(box, box.last, 1.0) == ()
    assert (box.size, box.last) == (0, 1)


def test_only_the_device_that_was_called_answers(boxes):
    """One device cannot speak for another."""
    assert not boxes.put("n2", FRAME)
    assert not boxes.put("n1", bytes(15) + b"?\x03")
    with pytest.raises(RequestError):
        boxes.find(CALL, "n2")


def test_a_full_box_ends_its_call(boxes):
    """Or a device that breaks the rules fills the hub."""
    while boxes.put("n1", CALL + bytes(MAILBOX_MAX // 4)):
        pass
    with pytest.raises(RequestError, match="has ended"):
        boxes.find(CALL, "n1")


def test_calls_that_nobody_asks_for_make_room(boxes):
    """Programs end without a word."""
    for number in range(1, CALLS_MAX):
        boxes.open(number.to_bytes(16, "big"), "n1", 1.0)
    with pytest.raises(RequestError) as busy:
        boxes.open(b"?" * 16, "n1", 1.0)
    assert busy.value.status == mailboxes.BUSY
    boxes.open(b"?" * 16, "n1", IDLE_TIMEOUT + 1.0)
    assert len(boxes.boxes) == 1


def test_a_greeting_that_comes_again_opens_no_second_box(boxes):
    """What is in the first one counts."""
    boxes.put("n1", FRAME)
    boxes.open(CALL, "n1", 2.0)
    assert boxes.find(CALL, "n1").last == 1


def test_calls_end_with_the_connection_of_their_device(boxes):
    """What it said in between is lost; a call that has just begun may go on."""
    boxes.open(b"?" * 16, "n1", 9.0)
    boxes.close_device_calls("n1", 10.0)
    assert list(boxes.boxes) == [b"?" * 16]
