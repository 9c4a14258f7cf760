"""A function's port, asked by a real client on this machine."""

import http.client
import socket
import struct
import threading
from contextlib import closing

import pytest

from node.functions import http_trigger
from node.functions.http_trigger import FunctionResponse, HttpTrigger
from node.runs.inbox import MESSAGE_MAX


@pytest.fixture
def door():
    """A port that the kernel chose, behind which somebody answers what was sent."""
    door = HttpTrigger(
        0, lambda payload, is_later: FunctionResponse(202 if is_later else 200, payload)
    )
    yield door
    door.close()


def ask(door, method="POST", path="/", body=b"hello", headers=None):
    """Return status and content."""
    with closing(http.client.HTTPConnection("127.0.0.1", door.port, timeout=5)) as line:
        line.request(method, path, body, headers or {})
        answer = line.getresponse()
        return answer.status, answer.read()


def test_a_post_is_answered_by_the_function(door):
    """At once, where its sender does not wait."""
    assert ask(door) == (200, b"hello")
    assert ask(door, path="/?later") == (202, b"hello")


def test_other_requests_run_nothing(door):
    """Nor does one that is too large, or of no length."""
    assert ask(door, method="GET")[0] == 501
    assert ask(door, headers={"Content-Length": str(MESSAGE_MAX + 1)})[0] == 413
    assert ask(door, headers={"Content-Length": "many"})[0] == 411
    assert ask(door, headers={"Content-Length": f"{MESSAGE_MAX + 1:020}"})[0] == 413


def test_a_post_that_breaks_off_is_no_message(door):
    """Half a label is not printed."""
    with socket.create_connection(("127.0.0.1", door.port), 5) as line:
        line.sendall(b"POST / HTTP/1.1\r\nContent-Length: 1000\r\n\r\nnine byte")
        line.shutdown(socket.SHUT_WR)
        assert line.recv(100).startswith(b"HTTP/1.1 400")


def test_a_caller_may_leave_before_its_answer(capfd):
    """That is nothing for the device's log."""
    begun, left, threads = threading.Event(), threading.Event(), []

    def serve(payload, _):
        threads.append(threading.current_thread())
        begun.set()
        left.wait(5)
        return FunctionResponse(200, payload)

    with closing(HttpTrigger(0, serve)) as door:
        with socket.create_connection(("127.0.0.1", door.port), 5) as line:
            line.sendall(b"POST / HTTP/1.1\r\nContent-Length: 2\r\n\r\nhi")
            assert begun.wait(5)
            at_once = struct.pack("ii", 1, 0)
            line.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, at_once)
        left.set()
        threads[0].join(5)
    assert capfd.readouterr().err == ""


def test_so_many_callers_wait_and_no_more(monkeypatch):
    """The others are asked to come again."""
    monkeypatch.setattr(http_trigger, "CALLERS_MAX", 1)
    begun, over = threading.Event(), threading.Event()

    def serve(payload, _):
        begun.set()
        over.wait(5)
        return FunctionResponse(200, payload)

    door = HttpTrigger(0, serve)
    waiting = threading.Thread(target=ask, args=(door,))
    waiting.start()
    assert begun.wait(5)
    assert ask(door)[0] == 503
    over.set()
    waiting.join()
    door.close()


def test_a_door_with_a_mark_hears_nobody_without_it():
    """Only the firewall's rules give it, so none is heard while they are gone."""
    door = HttpTrigger(0, lambda *_: FunctionResponse(200), address="127.0.0.1", mark=7)
    with closing(door), pytest.raises(TimeoutError):
        socket.create_connection(("127.0.0.1", door.port), 0.2)
