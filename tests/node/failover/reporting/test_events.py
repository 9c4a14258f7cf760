"""Failover events and their durations."""

import pytest
from msgspec.structs import replace

from edge.model import ReplicaStatus
from edge.names import Slot
from netmesh.view import MeshView, Peer
from node.desired.observed import ObservedState
from node.failover.models import FailoverInput
from node.failover.reporting import events
from node.failover.reporting.events import PeerEventTracker

SLOT = Slot("web/web.1")
DEAD = Peer(device="d-1", name="n1", state="dead", since=101.0, heard_at=100.0, reason="silent")


def site_input(peer: Peer) -> FailoverInput:
    """Return an input with a single neighbour."""
    return FailoverInput(view=MeshView(at=0.0, peers={peer.device: peer}), movable={}, nodes={})


def serving(version: int = 3) -> ObservedState:
    """The slot is healthy here."""
    status = ReplicaStatus(
        slot=SLOT, deployment="web", workload="web", version=version, state="running", healthy=True
    )
    return ObservedState(statuses=(status,))


def test_takeover_durations_count_from_the_last_heartbeat():
    event = events.takeover_event(site_input(DEAD), SLOT, "d-1", 2, 101.5)
    assert event.parts == {
        "term": 2,
        "peer": "n1",
        "cause": "dead n1",
        "dead_after": 1.0,
        "taken_after": 1.5,
    }


@pytest.mark.parametrize(
    "peer",
    [replace(DEAD, state="alive"), replace(DEAD, state="leaving"), Peer(device="d-1", name="n1")],
)
def test_no_durations_unless_the_owner_died(peer):
    event = events.takeover_event(site_input(peer), SLOT, "d-1", 2, 101.5)
    assert "taken_after" not in event.parts
    assert event.parts["peer"] == "n1"


def test_served_event_is_emitted_once_when_the_replica_is_healthy():
    tracker = PeerEventTracker()
    tracker.track_failed_over_replicas(
        [events.takeover_event(site_input(DEAD), SLOT, "d-1", 2, 101.5)], 101.5
    )
    assert tracker.replica_recovered_events({SLOT}, ObservedState(), 101.7) == []
    (event,) = tracker.replica_recovered_events({SLOT}, serving(), 102.25)
    assert (event.kind, event.subject) == ("served", SLOT)
    assert event.parts["served_after"] == 2.25
    assert event.parts["dead_after"] == 1.0
    assert event.parts["version"] == 3
    assert tracker.replica_recovered_events({SLOT}, serving(), 102.5) == []


def test_no_served_event_for_a_slot_that_was_given_back():
    tracker = PeerEventTracker()
    tracker.track_failed_over_replicas(
        [events.takeover_event(site_input(DEAD), SLOT, "d-1", 2, 101.5)], 101.5
    )
    assert tracker.replica_recovered_events((), serving(), 102.0) == []
    assert tracker.replica_recovered_events({SLOT}, serving(), 103.0) == []


def test_peer_state_changes_emit_events_except_suspicions():
    tracker = PeerEventTracker()
    (dead,) = tracker.peer_state_change_events(site_input(DEAD).view)
    assert (dead.kind, dead.subject, dead.text) == ("dead", "n1", "silent")
    assert dead.parts == {"dead_after": 1.0}
    assert tracker.peer_state_change_events(site_input(DEAD).view) == []
    assert tracker.peer_state_change_events(site_input(replace(DEAD, state="suspect")).view) == []
    assert (
        tracker.peer_state_change_events(site_input(replace(DEAD, state="alive")).view)[0].parts
        == {}
    )
