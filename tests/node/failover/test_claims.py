"""A claim survives the wire, and nothing else becomes one."""

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from edge.names import Slot
from netmesh.view import MeshView, Peer
from node.failover import claims
from node.failover.claims import WITHDRAWN, Claim, ClaimAnnouncer

CLAIM = Claim(slot=Slot("web/web.1"), device="d-a", term=3, version=2, state="running")


def test_claim_comes_back_from_the_wire() -> None:
    """What a neighbour reads is what was said."""
    body = claims.encode(CLAIM)
    assert claims.decode("d-a", "web/web.1", body) == CLAIM
    assert len(body) <= claims.MAX_CLAIM_BYTES


def test_claim_to_a_service_is_what_the_first_release_reads() -> None:
    """It refuses a sixth item, and takes over from a holder that seems silent."""
    assert msgspec.msgpack.decode(claims.encode(CLAIM)) == [3, 2, 2, False, 0.0]


def test_what_a_newer_neighbour_adds_is_passed_over() -> None:
    """Its claim counts all the same."""
    body = msgspec.msgpack.encode([3, 2, 2, False, 0.0, 0, {"new": True}])
    assert claims.decode("d-a", "web/web.1", body) == CLAIM


def test_a_job_says_what_is_over() -> None:
    """A claim without that is read as ever."""
    ended = replace(CLAIM, ended=1_797_941_580)
    body = claims.encode(ended)
    assert claims.decode("d-a", "web/web.1", body) == ended
    assert len(body) <= claims.MAX_CLAIM_BYTES
    earlier = msgspec.msgpack.encode(msgspec.msgpack.decode(body)[:-1])
    assert claims.decode("d-a", "web/web.1", earlier) == CLAIM


@pytest.mark.parametrize("slot", ["web", "sensor/reader@", "web/web.0", "../x.1"])
def test_claim_to_no_slot_is_none(slot: str) -> None:
    """Keys come from peers as well."""
    assert claims.decode("d-a", slot, claims.encode(CLAIM)) is None


@given(st.binary(max_size=80))
def test_random_bytes_are_no_claim_or_a_small_one(body: bytes) -> None:
    """No bytes raise; withdrawn claims are empty."""
    found = claims.decode("d-a", "web/web.1", body)
    assert found is None or found.device == "d-a"


def test_prepared_claim_does_not_hold() -> None:
    """Whoever waits for a lease runs nothing."""
    waiting = Claim(slot=CLAIM.slot, device="d-a", term=1, version=1, state="prepared")
    assert not waiting.is_holding
    assert CLAIM.is_holding


SLOT = Slot("web/web.1")
ALONE = MeshView(at=0.0)


def claim(**fields: object) -> dict[Slot, Claim]:
    """Return one claim of ours, by its slot."""
    given = {"slot": SLOT, "device": "d-1", "term": 1, "version": 1} | fields
    return {SLOT: Claim(**given)}


def with_peer(state: str) -> MeshView:
    """Return what is seen when there is one other device."""
    peer = Peer(device="d-2", name="n2", state=state)
    return MeshView(at=0.0, peers={"d-2": peer})


def test_what_did_not_change_is_said_once() -> None:
    """Of how long a copy runs, the word at the beginning is enough."""
    announced, held = ClaimAnnouncer(), claim(running_for=1.5)
    assert announced.updates(ALONE, held) == {SLOT: claims.encode(held[SLOT])}
    assert announced.updates(ALONE, claim(running_for=9.0)) == {}


def test_a_change_is_said_as_it_is_now() -> None:
    """With all of it, how long it runs as well."""
    announced, healthy = ClaimAnnouncer(), claim(is_healthy=True, running_for=9.0)
    announced.updates(ALONE, claim())
    assert announced.updates(ALONE, healthy) == {SLOT: claims.encode(healthy[SLOT])}


def test_whoever_comes_back_hears_it_anew() -> None:
    """It may have been away when it was said; who only goes hears nothing."""
    announced = ClaimAnnouncer()
    announced.updates(with_peer("dead"), claim())
    assert announced.updates(with_peer("alive"), claim()).keys() == {SLOT}
    assert announced.updates(with_peer("dead"), claim()) == {}


def test_what_is_held_no_more_is_withdrawn_once() -> None:
    """Or the others would wait for us."""
    announced = ClaimAnnouncer()
    announced.updates(ALONE, claim())
    assert announced.updates(ALONE, {}) == {SLOT: WITHDRAWN}
    assert announced.updates(ALONE, {}) == {}
