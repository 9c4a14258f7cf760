"""A server that sends a byte now and then does not hold a command for hours."""

import http.client
import io
import socket
import threading

import pytest

from edge.errors import WireError
from edge.web import client

TEN = b"HTTP/1.1 200 OK\r\nContent-Length: 10\r\n\r\n"
HEAD = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n"


class Slow(io.BytesIO):
    """Gives a few bytes at a time, and the clock moves on meanwhile."""

    def __init__(self, size, pieces, takes):
        super().__init__(b"x" * size)
        self.pieces, self.takes, self.now = pieces, takes, 0.0
        self.waits = []

    def readinto(self, buffer):
        self.now += self.takes
        return super().readinto(memoryview(buffer)[: self.pieces])


def timed(source, within):
    """Return what edgectl reads it through."""
    return client.TimedReader(source, source.waits.append, within, lambda: source.now)


def test_drops_do_not_buy_time():
    """One byte a second is no answer."""
    source = Slow(size=1000, pieces=1, takes=1.0)
    with pytest.raises(TimeoutError):
        timed(source, 30.0).readall()
    assert source.now < 32


def test_a_read_waits_for_what_is_left_and_no_longer():
    """A silent server is left when the whole time is up."""
    source = Slow(size=3, pieces=1, takes=10.0)
    timed(source, 31.0).readall()
    assert [round(each) for each in source.waits] == [31, 21, 11, 1]


def test_a_long_answer_may_come_over_a_slow_line():
    """Three megabytes list 10,000 devices; a poor line needs minutes for them."""
    size = 3_000_000
    source = Slow(size=size, pieces=client.MIN_BYTES_PER_SECOND, takes=1.0)
    assert len(timed(source, 30.0).readall()) == size
    assert source.now > 600


@pytest.fixture
def drip():
    """A socket whose other end sends a header a letter at a time, on and on."""
    ours, theirs = socket.socketpair()
    ended = threading.Event()

    def send():
        theirs.sendall(HEAD + b"X-More: ")
        for _ in range(200):
            if ended.wait(0.02):
                return
            theirs.sendall(b"x")
        theirs.sendall(b"\r\n\r\nok")

    thread = threading.Thread(target=send)
    thread.start()
    yield ours
    ended.set()
    thread.join()
    ours.close()
    theirs.close()


def test_the_timeout_of_the_socket_counts_for_the_whole_answer(drip):
    """Headers included."""
    drip.settimeout(0.5)
    answer = client.TimedResponse(drip, method="GET")
    with pytest.raises(TimeoutError):
        answer.begin()
    answer.close()


def test_an_answer_in_time_is_read():
    """And the socket is free again afterwards."""
    ours, theirs = socket.socketpair()
    with ours, theirs:
        ours.settimeout(30.0)
        theirs.sendall(HEAD + b"\r\nokHTTP")
        answer = client.TimedResponse(ours, method="GET")
        answer.begin()
        assert (answer.status, answer.read()) == (200, b"ok")
        assert answer.isclosed()


def answered(content):
    """An answer as it came, after which the connection ended."""
    ours, theirs = socket.socketpair()
    with ours, theirs:
        theirs.sendall(content)
        theirs.shutdown(socket.SHUT_WR)
        answer = http.client.HTTPResponse(ours)
        answer.begin()
        return client.read_body(answer, 20, "hub")


def test_all_that_was_promised_is_the_body():
    """With a length, in chunks, or up to the end of the connection."""
    chunks = b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n3\r\nabc\r\n0\r\n\r\n"
    assert answered(TEN + b"0123456789") == b"0123456789"
    assert answered(chunks + b"3\r\nabc\r\n0\r\n\r\n") == b"abc"
    assert answered(b"HTTP/1.0 200 OK\r\n\r\nabc") == b"abc"


@pytest.mark.parametrize("came", [b"", b"012", b"012345678"])
def test_a_part_is_an_error(came):
    """Whoever asked may ask again."""
    with pytest.raises(http.client.IncompleteRead):
        answered(TEN + came)


def test_a_body_over_the_limit_is_refused():
    """The error names the server and the limit."""
    long = b"HTTP/1.1 200 OK\r\nContent-Length: 900\r\n\r\n" + b"x" * 900
    with pytest.raises(WireError, match="from hub: over 20 bytes"):
        answered(long)
