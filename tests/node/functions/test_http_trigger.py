"""A function's HTTP port, called by a real client on loopback."""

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
def trigger():
    """Yield a trigger on a free port whose function echoes the request."""
    trigger = HttpTrigger(
        0, lambda payload, is_later: FunctionResponse(202 if is_later else 200, payload)
    )
    yield trigger
    trigger.close()


def request(trigger, method="POST", path="/", body=b"hello", headers=None):
    with closing(http.client.HTTPConnection("127.0.0.1", trigger.port, timeout=5)) as connection:
        connection.request(method, path, body, headers or {})
        answer = connection.getresponse()
        return answer.status, answer.read()


def test_post_returns_the_functions_response(trigger):
    assert request(trigger) == (200, b"hello")
    assert request(trigger, path="/?later") == (202, b"hello")


def test_rejects_other_methods_and_bad_lengths(trigger):
    assert request(trigger, method="GET")[0] == 501
    assert request(trigger, headers={"Content-Length": str(MESSAGE_MAX + 1)})[0] == 413
    assert request(trigger, headers={"Content-Length": "many"})[0] == 411
    assert request(trigger, headers={"Content-Length": f"{MESSAGE_MAX + 1:020}"})[0] == 413


def test_truncated_body_is_rejected(trigger):
    with socket.create_connection(("127.0.0.1", trigger.port), 5) as connection:
        connection.sendall(b"POST / HTTP/1.1\r\nContent-Length: 1000\r\n\r\nnine byte")
        connection.shutdown(socket.SHUT_WR)
        assert connection.recv(100).startswith(b"HTTP/1.1 400")


def test_early_disconnect_logs_nothing(capfd):
    begun, left, threads = threading.Event(), threading.Event(), []

    def serve(payload, _):
        threads.append(threading.current_thread())
        begun.set()
        left.wait(5)
        return FunctionResponse(200, payload)

    with closing(HttpTrigger(0, serve)) as trigger:
        with socket.create_connection(("127.0.0.1", trigger.port), 5) as connection:
            connection.sendall(b"POST / HTTP/1.1\r\nContent-Length: 2\r\n\r\nhi")
            assert begun.wait(5)
            at_once = struct.pack("ii", 1, 0)
            connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, at_once)
        left.set()
        threads[0].join(5)
    assert capfd.readouterr().err == ""


def test_too_many_concurrent_callers_get_503(monkeypatch):
    monkeypatch.setattr(http_trigger, "MAX_CONCURRENT_REQUESTS", 1)
    begun, over = threading.Event(), threading.Event()

    def serve(payload, _):
        begun.set()
        over.wait(5)
        return FunctionResponse(200, payload)

    trigger = HttpTrigger(0, serve)
    waiting = threading.Thread(target=request, args=(trigger,))
    waiting.start()
    assert begun.wait(5)
    assert request(trigger)[0] == 503
    over.set()
    waiting.join()
    trigger.close()


def test_marked_port_drops_unmarked_packets():
    """Only the firewall rules set the mark, so the port is closed without them."""
    trigger = HttpTrigger(0, lambda *_: FunctionResponse(200), address="127.0.0.1", mark=7)
    with closing(trigger), pytest.raises(TimeoutError):
        socket.create_connection(("127.0.0.1", trigger.port), 0.2)
