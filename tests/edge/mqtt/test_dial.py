"""Opening TCP and TLS connections without blocking."""

import asyncio
import socket
import ssl
import threading
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress

import pytest

from edge import tls
from edge.errors import TrustError, Unreachable
from edge.mqtt import dial
from edge.mqtt.dial import ReadSizeLimitedSocket
from hub.keys import authority
from tests.support.certificates import CA_KEY, CA_PEM, NOW

WINDOW = tls.Validity(not_before=NOW - 1000, not_after=NOW + 1000)
CA = authority.load_ca(CA_PEM, CA_KEY)


def server_context(tmp_path, *hosts: str) -> ssl.SSLContext:
    """A server of our CA for these names and addresses."""
    key = authority.generate_key()
    file = tmp_path / "server.pem"
    file.write_bytes(authority.issue_server_certificate(CA, hosts, key, WINDOW) + key)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(file)
    return context


async def connect(port: int, context=None, check=None, host="127.0.0.1", within=5.0):
    """Open a socket as the MQTT client does."""
    return await dial.open_socket(
        host, dial.DialTarget(host, port), tls=context, check_certificate=check, within=within
    )


@contextmanager
def listening(context: ssl.SSLContext | None = None) -> Iterator[int]:
    """Yield the port of a server that sends ``hello`` to one client and waits for it to close."""
    with socket.create_server(("127.0.0.1", 0)) as server:
        answering = threading.Thread(target=answer, args=(server, context))
        answering.start()
        yield server.getsockname()[1]
        answering.join()


def answer(server: socket.socket, context: ssl.SSLContext | None) -> None:
    """Serve one client, whatever it does."""
    plain, _ = server.accept()
    with plain, suppress(OSError):
        if context is None:
            plain.sendall(b"hello")
            plain.recv(4096)
            return
        with context.wrap_socket(plain, server_side=True) as secured:
            secured.sendall(b"hello")
            secured.recv(4096)


async def test_disables_nagles_algorithm():
    """It adds 40 ms or more to every round trip."""
    with listening() as port, await connect(port) as sock:
        assert sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY)
        assert sock.getblocking() is False


async def test_passes_the_verified_certificate_to_the_check(tmp_path):
    seen: list[Mapping[str, object]] = []
    context = server_context(tmp_path, "127.0.0.1")
    trusting = tls.client_context(CA_PEM)
    with listening(context) as port, await connect(port, trusting, seen.append) as sock:
        assert isinstance(sock, ssl.SSLSocket)
    assert seen[0]["subjectAltName"] == (("IP Address", "127.0.0.1"),)


async def test_a_failed_certificate_check_aborts_the_connection(tmp_path):
    context = server_context(tmp_path, "127.0.0.1")
    trusting = tls.client_context(CA_PEM)
    with listening(context) as port, pytest.raises(TrustError) as caught:
        await connect(port, trusting, lambda peer: tls.check_validity(peer, NOW + 5000, 0.0))
    assert caught.value.reason == "certificate-late"


async def test_a_name_mismatch_raises_trust_error(tmp_path):
    context = server_context(tmp_path, "10.9.9.9")
    refused = pytest.raises(TrustError, match="IP address mismatch")
    with listening(context) as port, refused:
        await connect(port, tls.client_context(CA_PEM))


async def test_a_peer_without_tls_raises_unreachable():
    with listening() as port, pytest.raises(Unreachable, match="cannot connect"):
        await connect(port, tls.client_context(CA_PEM))


async def test_a_silent_peer_times_out():
    refused = pytest.raises(Unreachable, match=r"no response in 0\.05 s")
    with socket.create_server(("127.0.0.1", 0)) as silent, refused:
        await connect(silent.getsockname()[1], tls.client_context(CA_PEM), within=0.05)


async def test_a_closed_port_raises_unreachable():
    with socket.create_server(("127.0.0.1", 0)) as closed:
        port = closed.getsockname()[1]
    with pytest.raises(Unreachable, match="cannot connect to 127"):
        await connect(port)


@pytest.mark.parametrize("host", ["", ".", "a..b", "x" * 300, "no-such.invalid"])
async def test_an_unresolvable_name_raises_unreachable(host):
    with pytest.raises(Unreachable, match="cannot"):
        await connect(1, host=host)


async def test_cancelling_a_connection_attempt_closes_its_socket():
    with socket.create_server(("127.0.0.1", 0)) as silent:
        port = silent.getsockname()[1]
        attempt = asyncio.create_task(connect(port, tls.client_context(CA_PEM)))
        with (await asyncio.to_thread(silent.accept))[0] as peer:
            greeting = await asyncio.to_thread(peer.recv, 4096)
            assert greeting.startswith(b"\x16\x03")
            attempt.cancel()
            with pytest.raises(asyncio.CancelledError):
                await attempt
            assert peer.recv(4096) == b""


def pair(read_max: int) -> tuple[ReadSizeLimitedSocket, socket.socket]:
    """A limited socket and its other end."""
    ours, theirs = socket.socketpair()
    ours.settimeout(0)
    return ReadSizeLimitedSocket(ours, read_max=read_max), theirs


def test_limited_socket_refuses_an_oversized_read():
    limited, theirs = pair(10)
    theirs.send(b"x" * 20)
    with pytest.raises(ConnectionError):
        limited.recv(11)
    assert limited.failure == "a packet of 11 bytes exceeds the limit of 10"
    assert limited.recv(10) == b"x" * 10
    limited.close()
    theirs.close()


def test_limited_socket_counts_bytes_in_both_directions():
    limited, theirs = pair(10)
    theirs.send(b"abc")
    limited.send(b"defg")
    assert (limited.recv(10), limited.bytes_moved) == (b"abc", 7)
    limited.close()
    theirs.close()


def test_limited_socket_records_why_it_failed():
    """The MQTT library discards the error."""
    limited, theirs = pair(10)
    limited.close()
    theirs.close()
    with pytest.raises(OSError, match="Bad file descriptor"):
        limited.recv(1)
    assert "Bad file descriptor" in limited.failure
    assert (limited.fileno(), limited.pending()) == (-1, 0)
