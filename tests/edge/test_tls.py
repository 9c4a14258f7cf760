"""TLS contexts, certificate pinning and validity checks."""

import os
import socket
import ssl
import threading
from collections.abc import Callable, Mapping
from contextlib import suppress
from datetime import UTC, datetime

import nacl.signing
import pytest
from hypothesis import given
from hypothesis import strategies as st

from edge import tls
from edge.errors import ConfigError, TrustError, Unreachable, WireError
from edge.tls import Validity
from edge.util import syscalls
from hub.keys import authority

NOW = 1_790_000_000.0
YEAR = 365 * 24 * 3600.0
ONE_YEAR = Validity(not_before=NOW - YEAR, not_after=NOW + YEAR)
CA_KEY = authority.generate_key()
CA_PEM = authority.create_ca_certificate(CA_KEY, "shop", NOW)
CA = authority.load_ca(CA_PEM, CA_KEY)
SERVER_KEY = authority.generate_key()
SEED = bytes(range(32))
PUBLIC = bytes(nacl.signing.SigningKey(SEED).verify_key)
DEVICE = authority.issue_device_certificate(CA, "n1", PUBLIC, ONE_YEAR)

Peers = tuple[ssl.SSLObject, ssl.SSLObject]


def server(validity: Validity = ONE_YEAR, hosts: tuple[str, ...] = ("10.1.2.3",)):
    """A server context that asks every client for a certificate of our CA."""
    certificate = authority.issue_server_certificate(CA, hosts, SERVER_KEY, validity)
    return serving(certificate, SERVER_KEY)


def serving(certificate: bytes, key: bytes) -> ssl.SSLContext:
    """A server context for this certificate, loaded from an anonymous file."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.verify_mode = ssl.CERT_REQUIRED
    context.load_verify_locations(cadata=CA_PEM.decode())
    descriptor = syscalls.memfd_create("server")
    os.write(descriptor, certificate + key)
    context.load_cert_chain(f"/proc/self/fd/{descriptor}")
    os.close(descriptor)
    return context


def shake_hands(ours: ssl.SSLContext, theirs: ssl.SSLContext, host: str) -> Peers:
    """Two real TLS peers joined by memory; raises what our side raises."""
    up, down = ssl.MemoryBIO(), ssl.MemoryBIO()
    client = ours.wrap_bio(down, up, server_hostname=host)
    peer = theirs.wrap_bio(up, down, server_side=True)
    for side in (client, peer, client, peer):
        try:
            side.do_handshake()
        except ssl.SSLWantReadError:
            continue
    return client, peer


def peer_certificate(side: ssl.SSLObject) -> Mapping[str, object]:
    """Return the certificate that this side received."""
    return side.getpeercert() or {}


def device() -> ssl.SSLContext:
    """The context of device n1."""
    return tls.device_context(CA_PEM, DEVICE, SEED)


def test_a_key_from_a_seed_matches_its_certificate():
    client, peer = shake_hands(device(), server(), "10.1.2.3")
    assert client.version() == "TLSv1.3"
    assert peer_certificate(peer)["subject"] == ((("commonName", "n1"),),)


def test_rejects_a_short_seed():
    """A truncated file must not become a weak key."""
    with pytest.raises(ConfigError, match="31 bytes"):
        tls.ed25519_private_pem(bytes(31))


def test_rejects_a_seed_that_does_not_match_the_certificate():
    with pytest.raises(ConfigError, match="cannot use a TLS certificate"):
        tls.device_context(CA_PEM, DEVICE, bytes(32))


def test_rejects_a_ca_that_is_not_pem():
    with pytest.raises(ConfigError, match="cannot use a TLS certificate"):
        tls.client_context(b"garbage")


def test_rejects_a_certificate_for_another_address():
    with pytest.raises(ssl.SSLCertVerificationError, match="IP address mismatch"):
        shake_hands(device(), server(), "10.1.2.4")


def test_rejects_a_server_of_another_ca():
    key = authority.generate_key()
    foreign = authority.create_ca_certificate(key, "shop", NOW)
    with pytest.raises(ssl.SSLCertVerificationError):
        shake_hands(tls.client_context(foreign), server(), "10.1.2.3")


def test_a_device_certificate_is_not_valid_for_a_server():
    thief = serving(DEVICE, tls.ed25519_private_pem(SEED))
    with pytest.raises(ssl.SSLCertVerificationError, match="unsuitable certificate"):
        shake_hands(device(), thief, "10.1.2.3")


def test_rejects_tls_1_2():
    old = server()
    old.maximum_version = ssl.TLSVersion.TLSv1_2
    with pytest.raises(ssl.SSLError):
        shake_hands(device(), old, "10.1.2.3")


@pytest.mark.parametrize("ended", [True, False])
def test_the_handshake_ignores_certificate_dates(ended: bool):
    """To a board that boots in 1970, no certificate is valid yet."""
    years = 3 if ended else -3
    middle = NOW - years * YEAR
    window = Validity(not_before=middle - YEAR, not_after=middle + YEAR)
    client, _ = shake_hands(device(), server(window), "10.1.2.3")
    assert client.getpeercert()


@pytest.mark.parametrize(
    ("now", "floor", "reason"),
    [
        (0.0, NOW, None),
        (NOW, 0.0, None),
        (0.0, 0.0, "certificate-early"),
        (NOW + 2 * YEAR, 0.0, "certificate-late"),
        (0.0, NOW + 2 * YEAR, "certificate-late"),
        (NOW - 2 * YEAR, NOW - 2 * YEAR, "certificate-early"),
    ],
)
def test_validity_uses_the_later_of_clock_and_time_floor(now, floor, reason):
    client, _ = shake_hands(device(), server(), "10.1.2.3")
    actual = None
    try:
        tls.check_validity(peer_certificate(client), now, floor)
    except TrustError as error:
        actual = error.reason
    assert actual == reason


@given(st.integers(0, 253_402_300_798))
def test_parses_openssl_dates_to_the_second(moment):
    date = datetime.fromtimestamp(moment, UTC)
    text = f"{date:%b} {date.day:2} {date:%H:%M:%S} {date.year} GMT"
    tls.check_validity({"notBefore": text, "notAfter": text}, moment, 0.0)
    assert ssl.cert_time_to_seconds(text) == moment
    with pytest.raises(TrustError):
        tls.check_validity({"notBefore": text, "notAfter": text}, moment + 1, 0.0)


@pytest.mark.parametrize("peer", [{}, {"notBefore": "today", "notAfter": "later"}])
def test_rejects_a_certificate_without_dates(peer):
    with pytest.raises(TrustError) as caught:
        tls.check_validity(peer, NOW, NOW)
    assert caught.value.reason == "certificate-unreadable"


@given(st.integers(0, 253_402_300_798), st.integers(1, 10**9), st.sampled_from([0, 0.25]))
def test_validity_reads_the_dates_before_and_after_2050(begin, length, fraction):
    end = min(begin + length, 253_402_300_799)  # the last second of the year 9999
    written = Validity(not_before=begin + fraction, not_after=end + 0.5)
    pem = authority.issue_device_certificate(CA, "n1", PUBLIC, written)
    assert tls.validity(pem) == Validity(not_before=begin, not_after=end)


@given(st.data())
def test_a_corrupted_certificate_raises_only_wire_errors(data):
    body = bytearray(tls.der(DEVICE))
    for _ in range(data.draw(st.integers(1, 8))):
        body[data.draw(st.integers(0, 120))] = data.draw(st.integers(0, 255))
    cut = data.draw(st.integers(0, len(body)))
    with suppress(WireError):
        read = tls.validity(ssl.DER_cert_to_PEM_cert(bytes(body[:cut])).encode())
        assert isinstance(read, Validity)


@pytest.mark.parametrize("pem", [b"", b"\xff", b"x" * 20_000])
def test_validity_rejects_non_pem_input(pem):
    with pytest.raises(WireError):
        tls.validity(pem)


def as_typed(digits: str) -> str:
    """A fingerprint the way openssl prints it and people copy it."""
    pairs = (digits[i : i + 2] for i in range(0, len(digits), 2))
    return f" {':'.join(pairs).upper()}\n"


@pytest.mark.parametrize("formatter", [str, as_typed])
def test_a_pinned_context_accepts_its_certificate_without_a_ca(formatter: Callable[[str], str]):
    der = tls.der(authority.issue_server_certificate(CA, ["hub"], SERVER_KEY, ONE_YEAR))
    context = tls.pinned_context(der, formatter(tls.fingerprint(der)))
    theirs = serving(ssl.DER_cert_to_PEM_cert(der).encode(), SERVER_KEY)
    theirs.verify_mode = ssl.CERT_NONE
    client, _ = shake_hands(context, theirs, "anything")
    assert client.getpeercert(binary_form=True) == der


def test_a_pinned_context_rejects_another_certificate_of_the_same_ca():
    der = tls.der(authority.issue_server_certificate(CA, ["hub"], SERVER_KEY, ONE_YEAR))
    context = tls.pinned_context(der, tls.fingerprint(der))
    with pytest.raises(ssl.SSLCertVerificationError):
        shake_hands(context, server(), "hub")


def test_a_wrong_fingerprint_is_rejected_and_both_are_shown():
    der = tls.der(DEVICE)
    with pytest.raises(TrustError, match=f"{tls.fingerprint(der)}, not 00ff"):
        tls.pinned_context(der, "00:FF")


def test_fetches_a_server_certificate_unverified():
    context = server()
    context.verify_mode = ssl.CERT_NONE

    def answer(listening: socket.socket) -> None:
        with (
            suppress(ConnectionError),  # the client leaves as soon as it has the certificate
            context.wrap_socket(listening.accept()[0], server_side=True) as peer,
        ):
            peer.recv(1)

    with socket.create_server(("127.0.0.1", 0)) as listening:
        answering = threading.Thread(target=answer, args=(listening,))
        answering.start()
        port = listening.getsockname()[1]
        der = tls.peer_certificate("127.0.0.1", port, timeout=5)
        answering.join()
    assert tls.validity(ssl.DER_cert_to_PEM_cert(der).encode()) == ONE_YEAR


def test_a_closed_port_raises_unreachable():
    with socket.create_server(("127.0.0.1", 0)) as closed:
        port = closed.getsockname()[1]
    with pytest.raises(Unreachable, match="cannot fetch the certificate"):
        tls.peer_certificate("127.0.0.1", port, timeout=5)


def test_the_unverified_context_accepts_any_server():
    """The first trust document is verified by its signature, not by TLS."""
    theirs = server()
    theirs.verify_mode = ssl.CERT_NONE
    client, _ = shake_hands(tls.unverified_context(), theirs, "anything")
    assert client.version() == "TLSv1.3"


@pytest.mark.parametrize(
    ("ours", "expected"),
    [
        (tls.client_context(CA_PEM), "http/1.1"),
        (tls.unverified_context(), "http/1.1"),
        (tls.device_context(CA_PEM, DEVICE, SEED), "mqtt"),
    ],
)
def test_a_client_names_its_protocol_by_alpn(ours: ssl.SSLContext, expected: str) -> None:
    theirs = server()
    theirs.verify_mode = ssl.CERT_OPTIONAL
    theirs.set_alpn_protocols(["mqtt", "http/1.1"])
    _, peer = shake_hands(ours, theirs, "10.1.2.3")
    assert peer.selected_alpn_protocol() == expected
