"""A device that cannot write follows its neighbours, but gains nothing and casts no new vote."""

import pytest

from edge import envelope
from edge.errors import StoreError
from netmesh.view import MeshView, Peer
from node.desired.observed import ObservedState
from node.failover import claims
from node.failover.claims import OwnershipClaim
from node.lease import protocol
from node.lease.protocol import LeaseGranted, LeaseRequest
from tests.support import agents, failover_loop
from tests.support import builders as a
from tests.support.agents import assigned
from tests.support.failover_loop import N2, SLOT, clock, give

folder = agents.folder
start = failover_loop.start
__all__ = ["folder", "start"]
OTHER_SLOT = "web/db.1"


@pytest.fixture
def break_disk(monkeypatch):
    def refuse(name, _content):
        raise StoreError(f"cannot write {name}: Read-only file system")

    return lambda: monkeypatch.setattr("node.device.checksum.write", refuse)


def owner(start, **workload):
    """Return a device that `SLOT` is assigned to."""
    site = start()
    give(site, **workload)
    site.agent.observed = ObservedState(is_complete=True)
    return site


def see(site, state="alive", **claimed):
    """Show the site a neighbour, which claims `SLOT` if a term is given."""
    peer = Peer(device=N2.id, name="n2", state=state, since=0.0)
    gossip = {}
    if claimed:
        claim = OwnershipClaim(slot=SLOT, device=N2.id, version=1, state="running", **claimed)
        gossip = {N2.id: {SLOT: claims.encode(claim)}}
    site.mesh.view = MeshView(at=clock[0], peers={N2.id: peer}, gossip=gossip)
    clock[0] += 5
    site.step()


def granted(site, slot, term, device=N2.id):
    site.mesh.sent.clear()
    request = LeaseRequest(slot, term, 8.0, 1, int(clock[0]))
    site.receive([(device, protocol.encode(request))])
    site.step()
    return any(isinstance(protocol.decode(body), LeaseGranted) for _, body in site.mesh.sent)


def test_a_takeover_by_a_neighbour_is_followed_and_stops_the_replica(start, break_disk):
    site = owner(start)
    see(site)
    break_disk()
    see(site, term=2, is_healthy=True, running_for=60.0)
    assert site.failover.ownership.owner_device_id(SLOT) == N2.id
    assert not site.agent.replicas()
    assert SLOT not in site.mesh.announced


def test_a_replica_is_not_gained_until_that_can_be_saved(start, break_disk, monkeypatch):
    site = owner(start)
    see(site, term=2, is_healthy=True, running_for=60.0)
    site.agent.receive(envelope.bundle([assigned(site.agent, a.place(SLOT, term=3), seq=2)]))
    break_disk()
    see(site, "dead")
    assert site.failover.ownership.owner_device_id(SLOT) == N2.id
    assert not site.agent.replicas()
    assert SLOT not in site.mesh.announced
    monkeypatch.undo()
    see(site, "dead")
    assert site.outcome.owned == {SLOT: 3}


def test_a_raised_term_is_not_announced(start, break_disk, monkeypatch):
    site = owner(start, rejoin="keep_original")
    see(site)
    break_disk()
    see(site, term=2)
    assert claims.decode("d-x", SLOT, site.mesh.announced[SLOT]).term == 1
    assert [each.slot for each in site.agent.replicas()] == [SLOT]
    monkeypatch.undo()
    see(site, term=2)
    assert claims.decode("d-x", SLOT, site.mesh.announced[SLOT]).term == 3


def test_saved_votes_are_renewed_although_a_new_one_is_withheld(start, break_disk):
    site = start()
    site.failover.voter.set_voters(1, [site.failover.me, N2.id, "d-3"], 0.0)
    clock[0] = 120.0
    assert granted(site, SLOT, 1)
    break_disk()
    for _ in range(3):
        clock[0] += 2
        assert not granted(site, OTHER_SLOT, 1)
        assert granted(site, SLOT, 1)
    clock[0] += 20
    assert not granted(site, SLOT, 2, "d-3")
