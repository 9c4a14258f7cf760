"""Timeouts and errors of the hub's HTTPS client."""

import socket
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress

import pytest

from edge import tls
from edge.errors import Unreachable
from node.uplink import https
from node.uplink.https import HubApi

BEGIN = bytes.fromhex("16 0303 4000")
"""A TLS record of a handshake, of 16 KiB (RFC 8446, section 5.1)."""


@contextmanager
def slow_drip_server() -> Iterator[str]:
    """Yield the URL of a server that keeps sending bytes and never finishes."""
    ended = threading.Event()

    def serve() -> None:
        with suppress(OSError):  # the client has disconnected
            connection, _ = listening.accept()
            with connection:
                connection.sendall(BEGIN)
                while not ended.wait(0.02):
                    connection.sendall(b"\0")

    with socket.create_server(("127.0.0.1", 0)) as listening:
        thread = threading.Thread(target=serve)
        thread.start()
        try:
            yield f"https://127.0.0.1:{listening.getsockname()[1]}"
        finally:
            ended.set()
            thread.join()


def test_slow_drip_response_hits_the_total_timeout(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(https, "REQUEST_TIMEOUT", 0.3)
    with slow_drip_server() as url, pytest.raises(Unreachable, match="timed out"):
        HubApi(url, tls.unverified_context()).fetch_trusted_key_lists(0)


def test_unreachable_hub_is_named_in_the_error() -> None:
    with socket.create_server(("127.0.0.1", 0)) as once:
        url = f"https://127.0.0.1:{once.getsockname()[1]}"
    with pytest.raises(Unreachable, match=f"cannot reach the hub at {url}"):
        HubApi(url, tls.unverified_context()).fetch_trusted_key_lists(0)
