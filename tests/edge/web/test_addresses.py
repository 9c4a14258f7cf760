import socket
import ssl
import threading

import pytest

from edge.web import addresses
from tests.support.labs import wait


def test_an_address_that_hangs_holds_nobody_up() -> None:
    """And what it brings too late is closed."""
    thawed = threading.Event()
    late, good = socket.socketpair()

    def connect(address: str) -> socket.socket:
        if address == "ended":
            raise ConnectionRefusedError
        return late if address == "frozen" and thawed.wait(60) else good

    with addresses.connect_first(["frozen", "ended", "well"], connect) as found:
        assert found is good
    thawed.set()
    wait(lambda: late.fileno() < 0, "the end of the late one")


def test_a_wrong_certificate_says_more_than_a_closed_port() -> None:
    """A name with both families often has a server in one of them."""

    def connect(address: str) -> socket.socket:
        raise ssl.SSLCertVerificationError if address == "b" else ConnectionRefusedError

    with pytest.raises(ssl.SSLCertVerificationError):
        addresses.connect_first(["a", "b", "c"], connect)
