"""A connection that is kept open between two requests."""

import socket
import ssl
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest

from edge.ctl.hub import http_client
from edge.errors import Unreachable
from tests.support.odd_registry import Said, odd, own_authority
from tests.support.proxy import gate


class Impatient(BaseHTTPRequestHandler):
    """Closes a connection that rests, and does not say so before."""

    protocol_version = "HTTP/1.1"
    timeout = 0.2

    def do_POST(self):
        self.rfile.read(int(self.headers["Content-Length"]))
        self.send_response(200)
        self.send_header("Content-Length", "0")
        self.end_headers()

    def log_message(self, *_):
        """Keep quiet."""


@pytest.fixture
def server():
    """A server on loopback that takes one connection after the other."""
    made = HTTPServer(("127.0.0.1", 0), Impatient)
    thread = threading.Thread(target=made.serve_forever, args=(0.05,))
    thread.start()
    yield made
    made.shutdown()
    thread.join()
    made.server_close()


def test_what_is_posted_after_a_long_question_arrives(server, monkeypatch):
    """The hub closed the connection while a person made up their mind."""
    monkeypatch.setattr(http_client, "IDLE_MAX", 0.1)
    at = http_client.parse_address(f"http://127.0.0.1:{server.server_port}")
    with http_client.HubConnection(at, None) as connection:
        assert connection.post("/", b"1").status == 200
        threading.Event().wait(0.5)
        assert connection.post("/", b"2").status == 200


def test_a_hub_elsewhere_is_asked_through_the_proxy(tmp_path, monkeypatch):
    """As every program does in an office."""
    ca, pem = own_authority(tmp_path, "hub.test")
    context = ssl.create_default_context(cadata=ca)
    with gate() as proxy, odd(lambda _: Said(body=b"there"), pem) as server:
        monkeypatch.setenv("HTTPS_PROXY", proxy.url)
        at = http_client.parse_address(f"https://hub.test:{server.name.partition(':')[2]}")
        with http_client.HubConnection(at, context) as connection:
            assert connection.get("/").body == b"there"
    assert proxy.asked == [(f"{at.host}:{at.port}", "Basic bWU6eW91")]


def test_a_connection_is_opened_ahead(server):
    """What is posted goes by it: the server takes one connection after the other."""
    at = http_client.parse_address(f"http://127.0.0.1:{server.server_port}")
    with http_client.HubConnection(at, None) as connection:
        connection.prefetch((), {})
        assert connection.post("/", b"1").status == 200


def test_what_was_opened_long_ago_is_opened_again(server, monkeypatch):
    """A passphrase was typed meanwhile, and the hub closes who says nothing."""
    monkeypatch.setattr(http_client, "PREFETCH_MAX_AGE", 0.1)
    at = http_client.parse_address(f"http://127.0.0.1:{server.server_port}")
    with http_client.HubConnection(at, None) as connection:
        connection.prefetch((), {})
        threading.Event().wait(0.5)
        assert connection.post("/", b"1").status == 200


def test_who_needs_a_hub_that_is_away_is_told(server):
    """As without asking ahead; whoever asks once more tries once more."""
    with socket.socket() as silent:  # it is ours, and nobody listens there
        silent.bind(("127.0.0.1", 0))
        at = http_client.parse_address(f"http://127.0.0.1:{silent.getsockname()[1]}")
        with http_client.HubConnection(at, None) as connection:
            connection.prefetch(("/",), {})
            with pytest.raises(Unreachable, match=f"cannot reach {at}: "):
                connection.get("/")
            connection.at = http_client.parse_address(f"http://127.0.0.1:{server.server_port}")
            assert connection.post("/", b"1").status == 200
