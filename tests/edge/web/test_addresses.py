import socket
import ssl
import threading

import pytest

from edge.web import addresses
from tests.support.labs import wait


def test_a_hanging_address_does_not_delay_others_and_is_closed_later() -> None:
    thawed = threading.Event()
    late, good = socket.socketpair()

    def connect(address: str) -> socket.socket:
        if address == "ended":
            raise ConnectionRefusedError
        return late if address == "frozen" and thawed.wait(60) else good

    with addresses.connect_to_first_reachable(["frozen", "ended", "well"], connect) as connection:
        assert connection is good
    thawed.set()
    wait(lambda: late.fileno() < 0, "the late connection is closed")


def test_a_certificate_error_outranks_a_refused_connection() -> None:
    """A dual-stack name often has a server in only one address family."""

    def connect(address: str) -> socket.socket:
        raise ssl.SSLCertVerificationError if address == "b" else ConnectionRefusedError

    with pytest.raises(ssl.SSLCertVerificationError):
        addresses.connect_to_first_reachable(["a", "b", "c"], connect)
