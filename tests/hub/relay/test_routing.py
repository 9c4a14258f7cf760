"""Two devices meet at the relay: who is where, and who is passed over."""

import os
from itertools import count

import pytest

from hub.relay import routing
from hub.relay.routing import PortRouter

KEYS = (b"a" * 32, b"b" * 32)
ONE, OTHER, STRANGER = ("10.0.0.1", 1), ("10.0.0.2", 2), ("10.0.0.3", 3)
NUMBERS = count(1)


def greeting(key, kind=routing.INITIATION, number=b"", to=b""):
    """A first message to the owner of a key."""
    size = routing.HANDSHAKE_SIZES[kind]
    own = number or next(NUMBERS).to_bytes(4, "little")
    said = (bytes([kind, 0, 0, 0]) + own + to).ljust(size - 2 * routing.MAC_BYTES, b"\0")
    return said + routing.compute_mac1(said, key) + bytes(routing.MAC_BYTES)


def sealed(to):
    """Whatever follows."""
    return bytes([routing.TRANSPORT, 0, 0, 0]) + to + os.urandom(40)


@pytest.fixture
def met():
    """Both have greeted each other: they answer to ``one1`` and ``two1``."""
    found = PortRouter(keys=KEYS)
    assert found.route(greeting(KEYS[1]), ONE) == ()  # nobody else was heard yet
    assert found.route(greeting(KEYS[0], number=b"two1"), OTHER) == (ONE,)
    answer = greeting(KEYS[1], routing.RESPONSE, b"one1", to=b"two1")
    assert found.route(answer, ONE) == (OTHER,)
    assert found.route(sealed(b"one1"), OTHER) == (ONE,)
    assert found.confirmed == {0: ONE, 1: OTHER}
    return found


def test_a_stranger_is_passed_over(met):
    """It knows neither key nor number, so it takes nobody's place."""
    odd = (b"", b"\4", b"\5" + bytes(40), greeting(b"c" * 32), os.urandom(148))
    for said in (*odd, sealed(b"none")):
        assert met.route(said, STRANGER) == ()
    assert met.route(sealed(b"two1"), ONE) == (OTHER,)


def test_words_that_somebody_repeats_move_nobody(met):
    """Whoever heard them, or knows the keys, is not answered by the other end."""
    again = greeting(KEYS[1], number=b"one1")
    assert met.route(again, STRANGER) == (OTHER,)
    assert met.route(sealed(b"one1"), OTHER) == (ONE,)
    for number in range(1000):
        met.route(greeting(KEYS[1], number=number.to_bytes(4, "big")), STRANGER)
    assert met.route(sealed(b"one1"), OTHER) == (ONE,)
    assert met.confirmed == {0: ONE, 1: OTHER}
    assert ONE in met.route(greeting(KEYS[0]), OTHER)


def test_who_has_another_address_now_is_followed(met):
    """A router gave it another port: it greets anew, and is answered there."""
    moved = ("10.0.0.1", 99)
    assert met.route(sealed(b"two1"), moved) == (OTHER,)
    assert set(met.route(greeting(KEYS[0]), OTHER)) == {ONE, moved}
    assert met.route(greeting(KEYS[1], number=b"one2"), moved) == (OTHER,)
    answer = greeting(KEYS[0], routing.RESPONSE, b"two2", to=b"one2")
    assert met.route(answer, OTHER) == (moved,)
    assert met.confirmed == {0: moved, 1: OTHER}


def test_after_a_start_those_who_go_on_talking_are_found():
    """They do not greet until nobody answers them."""
    found = PortRouter(keys=KEYS)
    assert found.route(sealed(b"two1"), ONE) == ()
    assert found.route(sealed(b"one1"), OTHER) == ()
    assert found.route(greeting(KEYS[1]), ONE) == (OTHER,)


def test_it_says_whether_both_are_heard(met):
    """At once when both are, and no more once one was silent for a while."""
    assert met.check_activity()
    assert met.is_active
    met.route(sealed(b"two1"), ONE)
    assert not any(met.check_activity() for _ in range(routing.MAX_IDLE_CHECKS - 1))
    assert met.check_activity()
    assert not met.is_active
    met.route(sealed(b"one1"), OTHER)
    assert met.check_activity()
    assert met.is_active
