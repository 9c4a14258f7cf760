import pytest

from netmesh import wire
from netmesh.cipher import Cipher, FakeCipher, PairwiseKeyCipher
from netmesh.wire import DatagramHeader
from tests.support.builders import Device
from tests.support.mesh_net import roster

N1, N2, N3 = (Device(f"n{n}") for n in (1, 2, 3))
SITE = roster((N1, N2, N3))


def pair(device: Device) -> PairwiseKeyCipher:
    """The real cipher of a device that knows the site."""
    built = PairwiseKeyCipher(device.mesh, device.sign)
    built.set_member_keys(SITE)
    return built


def header(device: Device, count: int = 0) -> bytes:
    """The header of one datagram."""
    built = DatagramHeader(hint=wire.hash_device_id(device.id), session=b"session1", count=count)
    return wire.encode_header(built)


def test_only_the_receiver_can_open_a_datagram():
    datagram = pair(N1).seal(N2.id, header(N1), b"hello")
    assert pair(N2).open(N1.id, datagram) == b"hello"
    assert pair(N3).open(N1.id, datagram) is None
    assert pair(N2).open(N3.id, datagram) is None


@pytest.mark.parametrize("index", [3, 12, 20, 25, -1])
def test_a_changed_header_or_box_byte_is_detected(index):
    datagram = bytearray(pair(N1).seal(N2.id, header(N1), b"hello"))
    datagram[index] ^= 1
    assert pair(N2).open(N1.id, bytes(datagram)) is None


def test_a_device_outside_the_roster_is_not_authenticated():
    stranger = Device("n9")
    cipher = pair(N2)
    assert cipher.open(stranger.id, b"\0" * 100) is None
    signed = stranger.sign.sign(b"m")
    assert not cipher.verify_signature(stranger.id, b"m", signed)


@pytest.mark.parametrize("built", [pair(N1), FakeCipher(N1.id)])
def test_a_signature_is_bound_to_its_device_and_message(built: Cipher):
    signed = built.sign(b"message")
    assert built.verify_signature(N1.id, b"message", signed)
    assert not built.verify_signature(N2.id, b"message", signed)
    assert not built.verify_signature(N1.id, b"other", signed)


def test_the_fake_cipher_has_the_real_datagram_length():
    real = pair(N1).seal(N2.id, header(N1), b"hello")
    clear = FakeCipher(N1.id).seal(N2.id, header(N1), b"hello")
    other = FakeCipher(N2.id)
    other.set_member_keys(SITE)
    assert len(clear) == len(real)
    assert other.open(N1.id, clear) == b"hello"
    assert other.open("d-unknown", clear) is None
