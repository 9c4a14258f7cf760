"""A function's message queue."""

import pytest

from edge.errors import StoreError
from node.runs import inbox
from node.runs.inbox import FunctionInbox, QueuedMessage
from node.runs.record import MAX_MESSAGE_NUMBER_DIGITS


def test_messages_keep_their_order_and_numbers_across_restarts(tmp_path):
    first = FunctionInbox(tmp_path)
    assert [first.put("a/b", b"one\ntwo"), first.put("", b"")] == [1, 2]
    again = FunctionInbox(tmp_path)
    assert again.first == 1
    assert again.read(1) == QueuedMessage(number=1, topic="a/b", payload=b"one\ntwo")
    again.finish(1, is_done=True)
    assert again.first == 2
    assert again.read(1) is None
    again.finish(2, is_done=False)
    assert FunctionInbox(tmp_path).put("", b"three") == 3


def test_newest_failed_messages_are_kept(tmp_path, monkeypatch):
    monkeypatch.setattr(inbox, "MAX_FAILED_MESSAGES_KEPT", 2)
    box = FunctionInbox(tmp_path)
    for number in range(1, 5):
        box.finish(box.put("t", b"%d" % number), is_done=False)
    assert box.first == 0
    assert [box.read(n) is not None for n in (1, 2, 3, 4)] == [False, False, True, True]
    box.finish(4, is_done=True)  # a second time
    assert box.read(4) is not None


def test_full_inbox_rejects_messages(tmp_path, monkeypatch):
    monkeypatch.setattr(inbox, "MAX_QUEUED_MESSAGES", 2)
    box = FunctionInbox(tmp_path)
    box.put("", b"1")
    box.put("", b"2")
    with pytest.raises(StoreError, match="2 queued"):
        box.put("", b"3")
    box.finish(1, is_done=True)
    assert box.put("", b"3") == 3
    monkeypatch.setattr(inbox, "MAX_QUEUED_BYTES", 1)
    monkeypatch.setattr(inbox, "MAX_QUEUED_MESSAGES", 9)
    assert box.is_full


def test_http_request_is_stored_as_long_as_its_message(tmp_path):
    box = FunctionInbox(tmp_path)
    done, failed, lost = (box.put("", b"body", b"POST /%d\n" % n) for n in range(3))
    box.finish(done, is_done=True)
    box.finish(failed, is_done=False)
    (tmp_path / f"{lost:0{MAX_MESSAGE_NUMBER_DIGITS}}").unlink()  # as an older release does
    assert FunctionInbox(tmp_path).read(failed).request == b"POST /1\n"
    assert len([each for each in tmp_path.rglob("*") if each.is_file()]) == 2
