"""Encoding and announcing claims."""

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from edge.names import Slot
from netmesh.view import MeshView, Peer
from node.failover import claims
from node.failover.claims import (
    OWNERSHIP_CLAIM_TOMBSTONE,
    OwnershipClaim,
    ReplicaOwnershipAnnouncer,
)

CLAIM = OwnershipClaim(slot=Slot("web/web.1"), device="d-a", term=3, version=2, state="running")


def test_claim_round_trips() -> None:
    body = claims.encode(CLAIM)
    assert claims.decode("d-a", "web/web.1", body) == CLAIM
    assert len(body) <= claims.MAX_OWNERSHIP_CLAIM_BYTES


def test_service_claim_has_the_format_of_the_first_release() -> None:
    """That release rejects a sixth item, and would take the slot over."""
    assert msgspec.msgpack.decode(claims.encode(CLAIM)) == [3, 2, 2, False, 0.0]


def test_ignores_extra_fields_from_a_newer_release() -> None:
    body = msgspec.msgpack.encode([3, 2, 2, False, 0.0, 0, False, 0, {"new": True}])
    assert claims.decode("d-a", "web/web.1", body) == CLAIM


def test_job_claim_carries_its_finished_runs() -> None:
    ended = replace(CLAIM, ended=1_797_941_580)
    body = claims.encode(ended)
    assert claims.decode("d-a", "web/web.1", body) == ended
    assert len(body) <= claims.MAX_OWNERSHIP_CLAIM_BYTES
    earlier = msgspec.msgpack.encode(msgspec.msgpack.decode(body)[:-1])
    assert claims.decode("d-a", "web/web.1", earlier) == CLAIM


@pytest.mark.parametrize("slot", ["web", "sensor/reader@", "web/web.0", "../x.1"])
def test_rejects_an_invalid_slot_name(slot: str) -> None:
    assert claims.decode("d-a", slot, claims.encode(CLAIM)) is None


@given(st.binary(max_size=80))
def test_decoding_random_bytes_never_raises(body: bytes) -> None:
    decoded = claims.decode("d-a", "web/web.1", body)
    assert decoded is None or decoded.device == "d-a"


def test_prepared_claim_is_not_holding() -> None:
    waiting = OwnershipClaim(slot=CLAIM.slot, device="d-a", term=1, version=1, state="prepared")
    assert not waiting.is_running_or_starting
    assert CLAIM.is_running_or_starting


SLOT = Slot("web/web.1")
ALONE = MeshView(at=0.0)


def claim(**fields: object) -> dict[Slot, OwnershipClaim]:
    """Return one claim of ours, by its slot."""
    given = {"slot": SLOT, "device": "d-1", "term": 1, "version": 1} | fields
    return {SLOT: OwnershipClaim(**given)}


def with_peer(state: str) -> MeshView:
    """Return a view with one peer in this state."""
    peer = Peer(device="d-2", name="n2", state=state)
    return MeshView(at=0.0, peers={"d-2": peer})


def test_unchanged_claim_is_announced_once() -> None:
    announcer, held = ReplicaOwnershipAnnouncer(), claim(running_for=1.5)
    assert announcer.claims_to_gossip(ALONE, held) == {SLOT: claims.encode(held[SLOT])}
    assert announcer.claims_to_gossip(ALONE, claim(running_for=9.0)) == {}


def test_changed_claim_is_announced_with_its_current_running_time() -> None:
    announcer, healthy = ReplicaOwnershipAnnouncer(), claim(is_healthy=True, running_for=9.0)
    announcer.claims_to_gossip(ALONE, claim())
    assert announcer.claims_to_gossip(ALONE, healthy) == {SLOT: claims.encode(healthy[SLOT])}


def test_claims_are_announced_again_when_a_peer_returns() -> None:
    announcer = ReplicaOwnershipAnnouncer()
    announcer.claims_to_gossip(with_peer("dead"), claim())
    assert announcer.claims_to_gossip(with_peer("alive"), claim()).keys() == {SLOT}
    assert announcer.claims_to_gossip(with_peer("dead"), claim()) == {}


def test_dropped_claim_is_withdrawn_once() -> None:
    announcer = ReplicaOwnershipAnnouncer()
    announcer.claims_to_gossip(ALONE, claim())
    assert announcer.claims_to_gossip(ALONE, {}) == {SLOT: OWNERSHIP_CLAIM_TOMBSTONE}
    assert announcer.claims_to_gossip(ALONE, {}) == {}
