"""Which replicas a neighbour's drain allows the hub to remove."""

from types import SimpleNamespace

import pytest

from netmesh.view import MeshView, Peer
from node.device.state_files import StateFolder
from node.failover.drains import DrainedReplicas
from node.failover.update_permits import GossipPublisher

SLOT = "shop/web.1"


def device(folder, revision=1):
    status = SimpleNamespace(scheduling="active", planned={}, labels={})
    folder.mkdir(exist_ok=True)
    agent = SimpleNamespace(
        assigned={SLOT: SimpleNamespace(slot=SLOT, term=2)},
        assigned_revision=lambda _: revision,
        device=SimpleNamespace(store=SimpleNamespace(state=StateFolder(folder))),
        device_status=lambda: status,
        ledger=SimpleNamespace(deleted_at={}),
    )
    return DrainedReplicas(agent, GossipPublisher(SimpleNamespace(announce=lambda *_: None)))


@pytest.mark.parametrize(
    ("scheduling", "terms", "revision", "may_remove"),
    [
        pytest.param("drained", [1], 1, True, id="earlier owner"),
        pytest.param("drained", [1, 3], 1, True, id="earlier owner that won a conflict"),
        pytest.param("drained", [3], 1, False, id="successor"),
        pytest.param("drained", [1], 5, False, id="recreated deployment"),
        pytest.param("cordoned", [1], 1, False, id="no drain"),
    ],
)
def test_only_an_earlier_owner_gives_way(tmp_path, scheduling, terms, revision, may_remove):
    neighbour = device(tmp_path / "n2")
    neighbour.announce({SLOT: 2})
    neighbour.agent.device_status().scheduling = scheduling
    neighbour.announce({})
    peers = {"d": Peer(device="d", name="n2")}
    view = MeshView(at=0, peers=peers, gossip={"d": neighbour.gossip.entries})
    own = device(tmp_path / "n1", revision)
    for term in terms:
        own.agent.assigned = {SLOT: SimpleNamespace(slot=SLOT, term=term)}
        assert (SLOT in own.superseded(view)) == may_remove
