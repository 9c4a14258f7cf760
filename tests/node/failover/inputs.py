"""Builds inputs for the failover state machine of a site with three devices, and steps it."""

from collections.abc import Mapping
from typing import Any

from msgspec.structs import replace

from edge.documents import Voters
from edge.model import Workload
from edge.names import NodeName, SiteName, Slot
from edge.placement import NodeView
from netmesh.view import MeshView, Peer, PeerState
from node.desired.site_config import MovableReplica
from node.failover import claims
from node.failover.claims import OwnershipClaim
from node.failover.models import FailoverInput, FailoverOutcome, LocalReplicaState
from node.failover.state_machine import FailoverStateMachine
from node.lease.protocol import Voter
from tests.support import builders

ME, HOLDER, OTHER = "d-1", "d-2", "d-3"
SLOT = Slot("web/web.1")
RUNS = LocalReplicaState(is_running=True, is_healthy=True, running_for=50.0, is_prepared=True)


def failover(me: str = ME, *, started_at: float = 0.0) -> FailoverStateMachine:
    """Return the machine of a device that started long ago."""
    return FailoverStateMachine(me=me, started_at=started_at, voter=Voter(me=me))


def movable(**fields: Any) -> MovableReplica:
    workload: Workload = builders.workload(name="web", replicas=1, failover="available", **fields)
    return MovableReplica(slot=SLOT, deployment="web", version=1, workload=workload)


def view(
    *states: PeerState,
    at: float = 100.0,
    gossiped: Mapping[str, OwnershipClaim] | None = None,
    **peer: Any,
) -> MeshView:
    """Return a site of d-1 and its peers in these states."""
    peers = {
        f"d-{number}": Peer(device=f"d-{number}", name=f"n{number}", state=state, since=0.0, **peer)
        for number, state in enumerate(states, start=2)
    }
    gossip = {
        device: {claim.slot: claims.encode(claim)} for device, claim in (gossiped or {}).items()
    }
    return MeshView(at=at, peers=peers, gossip=gossip)


def site_input(seen: MeshView, **fields: Any) -> FailoverInput:
    """Return an input in which the site plan gives the slot to n2."""
    nodes = {
        device: NodeView(name=NodeName(name), site=SiteName("lab"), architecture="")
        for device, name in [(ME, "n1"), *((p.device, p.name) for p in seen.peers.values())]
    }
    given: dict[str, Any] = {
        "view": seen,
        "movable": {SLOT: movable()},
        "nodes": nodes,
        "planned": {SLOT: (HOLDER, 1)},
    }
    return FailoverInput(**(given | fields))


def claim(device: str, term: int, **fields: Any) -> OwnershipClaim:
    """Return a healthy running claim."""
    given = {"state": "running", "is_healthy": True, "running_for": 10.0} | fields
    return OwnershipClaim(slot=SLOT, device=device, term=term, version=1, **given)


def kinds(outcome: FailoverOutcome) -> list[str]:
    """Return the kinds of an outcome's events."""
    return [each.kind for each in outcome.events]


def after(machine: FailoverStateMachine, inputs: FailoverInput, *times: float) -> FailoverOutcome:
    """Step at each of these times, and return the last outcome."""
    outcome = FailoverOutcome()
    for now in times:
        outcome = machine.step(inputs, now)
    return outcome


def mine(seen: MeshView, **fields: Any) -> FailoverInput:
    """Return an input in which the slot is assigned to this device and runs."""
    given = {"planned": {SLOT: (ME, 1)}, "assigned": {SLOT: 1}, "local": {SLOT: RUNS}}
    return site_input(seen, **(given | fields))


def as_seen_by(me: str, inputs: FailoverInput) -> FailoverInput:
    """Convert an input of d-1 into the same input for another device."""
    names = {ME: "n1", HOLDER: "n2", OTHER: "n3"}
    peers = {
        device: Peer(device=device, name=name, state="alive", since=0.0)
        for device, name in names.items()
        if device != me
    }
    gossip = {d: each for d, each in inputs.view.gossip.items() if d != me}
    return replace(inputs, view=replace(inputs.view, peers=peers, gossip=gossip))


def strict(seen: MeshView, **fields: Any) -> FailoverInput:
    """Return an input with a ``strict`` slot on this device, and three voters."""
    workload = builders.workload(name="web", replicas=1, failover="strict")
    voters = Voters(fleet="shop", site="lab", version=1, voters=(ME, HOLDER, OTHER), issued_at=1.0)
    given = {
        "movable": {SLOT: replace(movable(), workload=workload)},
        "voters": voters,
        "local": {SLOT: LocalReplicaState(is_prepared=True)},
    }
    return mine(seen, **(given | fields))
