"""Routing WireGuard packets between two gateways at the relay."""

import os
from itertools import count

import pytest

from hub.relay import routing
from hub.relay.routing import PortRouter

KEYS = (b"a" * 32, b"b" * 32)
ONE, OTHER, STRANGER = ("10.0.0.1", 1), ("10.0.0.2", 2), ("10.0.0.3", 3)
NUMBERS = count(1)


def handshake(key, kind=routing.INITIATION, number=b"", to=b""):
    """Return a handshake message for the owner of a key."""
    size = routing.HANDSHAKE_SIZES[kind]
    own = number or next(NUMBERS).to_bytes(4, "little")
    packet = (bytes([kind, 0, 0, 0]) + own + to).ljust(
        size - 2 * routing.WIREGUARD_MAC_BYTES, b"\0"
    )
    return packet + routing.wireguard_mac1(packet, key) + bytes(routing.WIREGUARD_MAC_BYTES)


def transport_packet(to):
    return bytes([routing.TRANSPORT, 0, 0, 0]) + to + os.urandom(40)


@pytest.fixture
def router():
    """A router after a handshake with the session indexes ``one1`` and ``two1``."""
    fresh = PortRouter(keys=KEYS)
    assert fresh.route(handshake(KEYS[1]), ONE) == ()  # the other end is still unknown
    assert fresh.route(handshake(KEYS[0], number=b"two1"), OTHER) == (ONE,)
    answer = handshake(KEYS[1], routing.RESPONSE, b"one1", to=b"two1")
    assert fresh.route(answer, ONE) == (OTHER,)
    assert fresh.route(transport_packet(b"one1"), OTHER) == (ONE,)
    assert fresh.confirmed == {0: ONE, 1: OTHER}
    return fresh


def test_drops_packets_without_a_known_key_or_session(router):
    odd = (b"", b"\4", b"\5" + bytes(40), handshake(b"c" * 32), os.urandom(148))
    for packet in (*odd, transport_packet(b"none")):
        assert router.route(packet, STRANGER) == ()
    assert router.route(transport_packet(b"two1"), ONE) == (OTHER,)


def test_replayed_handshakes_do_not_change_confirmed_addresses(router):
    again = handshake(KEYS[1], number=b"one1")
    assert router.route(again, STRANGER) == (OTHER,)
    assert router.route(transport_packet(b"one1"), OTHER) == (ONE,)
    for number in range(1000):
        router.route(handshake(KEYS[1], number=number.to_bytes(4, "big")), STRANGER)
    assert router.route(transport_packet(b"one1"), OTHER) == (ONE,)
    assert router.confirmed == {0: ONE, 1: OTHER}
    assert ONE in router.route(handshake(KEYS[0]), OTHER)


def test_follows_a_gateway_to_a_new_address(router):
    moved = ("10.0.0.1", 99)
    assert router.route(transport_packet(b"two1"), moved) == (OTHER,)
    assert set(router.route(handshake(KEYS[0]), OTHER)) == {ONE, moved}
    assert router.route(handshake(KEYS[1], number=b"one2"), moved) == (OTHER,)
    answer = handshake(KEYS[0], routing.RESPONSE, b"two2", to=b"one2")
    assert router.route(answer, OTHER) == (moved,)
    assert router.confirmed == {0: moved, 1: OTHER}


def test_finds_gateways_with_old_sessions_after_a_restart():
    fresh = PortRouter(keys=KEYS)
    assert fresh.route(transport_packet(b"two1"), ONE) == ()
    assert fresh.route(transport_packet(b"one1"), OTHER) == ()
    assert fresh.route(handshake(KEYS[1]), ONE) == (OTHER,)


def test_port_is_active_only_while_both_ends_send(router):
    assert router.update_is_active()
    assert router.is_active
    router.route(transport_packet(b"two1"), ONE)
    assert not any(router.update_is_active() for _ in range(routing.IDLE_CHECKS_UNTIL_INACTIVE - 1))
    assert router.update_is_active()
    assert not router.is_active
    router.route(transport_packet(b"one1"), OTHER)
    assert router.update_is_active()
    assert router.is_active
