"""The seconds of a loss, by one clock."""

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


def scene(peer: Peer) -> FailoverInput:
    """One neighbour, and nothing else."""
    return FailoverInput(view=MeshView(at=0.0, peers={peer.device: peer}), movable={}, nodes={})


def serving(version: int = 3) -> ObservedState:
    """The slot is healthy here."""
    status = ReplicaStatus(
        slot=SLOT, deployment="web", workload="web", version=version, state="running", healthy=True
    )
    return ObservedState(statuses=(status,))


def test_a_takeover_says_how_long_it_took():
    """From the last sign of life: that is when the work was lost."""
    told = events.takeover_event(scene(DEAD), SLOT, "d-1", 2, 101.5)
    assert told.parts == {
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
def test_what_did_not_die_has_no_seconds(peer):
    """It was asked to go, or never heard: nobody knows when the work stopped."""
    told = events.takeover_event(scene(peer), SLOT, "d-1", 2, 101.5)
    assert "taken_after" not in told.parts
    assert told.parts["peer"] == "n1"


def test_a_replica_that_was_taken_over_is_told_once_when_it_answers():
    """That ends the loss for whoever needs it."""
    known = PeerEventTracker()
    known.watch_takeovers([events.takeover_event(scene(DEAD), SLOT, "d-1", 2, 101.5)], 101.5)
    assert known.recovery_events({SLOT}, ObservedState(), 101.7) == []
    (told,) = known.recovery_events({SLOT}, serving(), 102.25)
    assert (told.kind, told.subject) == ("served", SLOT)
    assert told.parts["served_after"] == 2.25
    assert told.parts["dead_after"] == 1.0
    assert told.parts["version"] == 3
    assert known.recovery_events({SLOT}, serving(), 102.5) == []


def test_what_was_given_back_is_not_awaited():
    """The other copy answers, and nobody counts seconds here."""
    known = PeerEventTracker()
    known.watch_takeovers([events.takeover_event(scene(DEAD), SLOT, "d-1", 2, 101.5)], 101.5)
    assert known.recovery_events((), serving(), 102.0) == []
    assert known.recovery_events({SLOT}, serving(), 103.0) == []


def test_a_neighbour_is_told_of_when_it_changes():
    """Suspicions pass unseen."""
    known = PeerEventTracker()
    (dead,) = known.peer_changes(scene(DEAD).view)
    assert (dead.kind, dead.subject, dead.text) == ("dead", "n1", "silent")
    assert dead.parts == {"dead_after": 1.0}
    assert known.peer_changes(scene(DEAD).view) == []
    assert known.peer_changes(scene(replace(DEAD, state="suspect")).view) == []
    assert known.peer_changes(scene(replace(DEAD, state="alive")).view)[0].parts == {}
